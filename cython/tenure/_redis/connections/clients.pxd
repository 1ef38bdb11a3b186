"""A *client side* is the set of clients of one thread. This module serves them, from accepted socket to reply.

Only that thread may call these functions, unless noted.
"""

from libc.stdint cimport uint32_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._net.socket cimport sockaddr, socklen_t
from tenure._redis.connections.state.types cimport Client, ClientSide, Front

cdef ClientSide* side_new(Front* f, uint32_t number, int epoll_fd) noexcept nogil      # null without memory
cdef void side_close(ClientSide* s) noexcept nogil          # closes every socket; call after the side's thread has ended
cdef void side_free(ClientSide* s) noexcept nogil           # none of its ops may be in progress

# Any thread. The client takes over `fd`, unless memory runs out and null is returned. The caller counts the client in its
# side's gauge.
cdef Client* client_new(uint64_t id, int fd, const sockaddr* address, socklen_t bytes) noexcept nogil
cdef void client_drop(ClientSide* s, Client* c) noexcept nogil      # any thread: for a client that no side has admitted
cdef void side_admit(ClientSide* s, Client* c) noexcept nogil

# The steps of a pass, in order. First: epoll reported `events` for a client's token.
cdef void side_on_event(ClientSide* s, uint64_t token, uint32_t events) noexcept nogil
# Parses and executes requests for about a millisecond. The caller has set `pass_ns` and `now_ms` for this pass.
cdef void side_serve(ClientSide* s) noexcept nogil
# Sends replies. True: more work is left to do at once.
cdef bint side_flush(ClientSide* s) noexcept nogil
# Installs a new address table, and publishes `+switch-master` if the leader's address has changed. Takes over the reference.
# A null table is ignored.
cdef void side_learn_addresses(ClientSide* s, Blob* table) noexcept nogil
cdef void side_tick(ClientSide* s) noexcept nogil
# Whether a client has a timer running, so that ticks are needed.
cdef bint side_wants_ticks(const ClientSide* s) noexcept nogil

cdef uint64_t token_of(const Front* f, uint32_t generation, uint32_t slot) noexcept nogil
cdef bint watch(int epoll_fd, int operation, int fd, uint64_t token, uint32_t events) noexcept nogil
cdef void set_option(int fd, int level, int name, int value) noexcept nogil
# Updates `ClientSide.sends_on`, and returns whether it has changed. When this member begins to send clients on, the clients
# with sharded subscriptions are closed: they send no command that could be redirected.
cdef bint notice_redirection(ClientSide* s) noexcept nogil
