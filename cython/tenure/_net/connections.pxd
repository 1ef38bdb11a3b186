"""Opens, watches and closes the sockets of the peer transport."""

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._net.transport_state cimport Connection, Peer, Transport

cdef enum:
    LISTENER_SLOT = 0xFFFFFF            # in tokens, as the next
    RESOLVER_SLOT = 0xFFFFFE
    BACKOFF_START_NS = 20 * 1000 * 1000

# Call around anything that may call back. The outermost `leave` frees what was closed meanwhile, even the transport.
cdef inline void enter(Transport* t) noexcept nogil:
    t.depth += 1

cdef void leave(Transport* t) noexcept nogil

cdef bint watch(Transport* t, int operation, int fd, uint64_t token, uint32_t events) noexcept nogil   # epoll_ctl; False: errno
cdef uint64_t token_of(uint32_t generation, uint32_t slot) noexcept nogil
# Enables or disables EPOLLOUT. May close the connection.
cdef void want_writable(Transport* t, Connection* c, bint wanted) noexcept nogil

# Null: no such peer
cdef inline Peer* find_peer(Transport* t, uint64_t id) noexcept nogil:
    cdef size_t i
    for i in range(t.peers.size):
        if t.peers.data[i].id == id:
            return t.peers.data[i]
    return NULL

# Reports the peer as unreachable, only once until it is connected with an empty queue again.
cdef void note_error(Transport* t, Peer* peer) noexcept nogil

cdef void connection_close(Transport* t, Connection* c, int reason) noexcept nogil     # twice is fine
# Dials the peer's next address. After the last one there is a delay.
cdef void dial(Transport* t, Peer* peer, int64_t monotonic_ns) noexcept nogil
cdef void redial_soon(Peer* peer) noexcept nogil
cdef void take_answers(Transport* t) noexcept nogil                        # of the resolver
cdef void accept_some(Transport* t) noexcept nogil
# Writes the numeric address that the peer's own connection comes from. False: it has none, or comes over loopback, where the
# address may as well be that of a tunnel.
cdef bint peer_source_host(Transport* t, uint64_t id, char* host, uint32_t capacity) noexcept nogil
