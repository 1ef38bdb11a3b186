# Opens, watches and closes the sockets of the peer transport.

from libc.stdint cimport uint32_t, uint64_t

cdef enum:
    LISTENER_SLOT = 0xFFFFFF            # in tokens, as the next
    RESOLVER_SLOT = 0xFFFFFE
    BACKOFF_START_NS = 20 * 1000 * 1000

# Call around anything that may call back. The outermost `leave` frees what was closed meanwhile, even the transport.
cdef inline void enter(Transport* t) noexcept nogil:
    t.depth += 1


# Null: no such peer
cdef inline Peer* find_peer(Transport* t, uint64_t id) noexcept nogil:
    cdef size_t i
    for i in range(t.peers.size):
        if t.peers.data[i].id == id:
            return t.peers.data[i]
    return NULL


# Writes the numeric address that the peer's own connection comes from. False: it has none, or comes over loopback, where the
# address may as well be that of a tunnel.
cdef bint peer_source_host(Transport* t, uint64_t id, char* host, uint32_t capacity) noexcept nogil
