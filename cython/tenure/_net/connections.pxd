# Opens, watches and closes the sockets of the peer transport.

from libc.stdint cimport uint32_t, uint64_t

cdef enum:
    LISTENER_SLOT = 0xFFFFFF            # reserved slot numbers in epoll tokens
    RESOLVER_SLOT = 0xFFFFFE
    BACKOFF_START_NS = 20 * 1000 * 1000

# Wrap code that may run callbacks in `transport_enter` and `transport_leave`. The outermost `transport_leave` frees
# whatever was closed, even the transport.
cdef inline void transport_enter(Transport* t) noexcept nogil:
    t.call_depth += 1


# Returns null if there is no such peer.
cdef inline Peer* find_peer(Transport* t, uint64_t id) noexcept nogil:
    cdef size_t i
    for i in range(t.peers.size):
        if t.peers.data[i].id == id:
            return t.peers.data[i]
    return NULL


# Writes the numeric source address of the peer's inbound connection. Returns False if there is no such connection, or if it
# is over loopback, which could be a tunnel.
cdef bint peer_source_host(Transport* t, uint64_t id, char* host, uint32_t capacity) noexcept nogil
