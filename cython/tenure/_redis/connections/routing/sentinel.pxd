# ROLE and SENTINEL, by which clients find the leader. Runs on the thread that serves the client.

from libc.stdint cimport uint32_t

from tenure._redis.connections.state.compiled cimport Client, ClientSide, Front
from tenure._store.tree.compiled cimport Key

# Returns `master` or `slave`. Thread-safe.
cdef const char* role_name(const Front* f) noexcept nogil
# Each appends its reply to the client's output; False if out of memory.
cdef bint role(ClientSide* s, Client* c) noexcept nogil
cdef bint sentinel_command(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil
# Whether a SENTINEL request has to wait for an election. Its client is then paused, and the request is retried on each tick.
cdef bint should_await_election(ClientSide* s, Client* c, const Key* what) noexcept nogil
