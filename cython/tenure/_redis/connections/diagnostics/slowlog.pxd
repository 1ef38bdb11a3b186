# SLOWLOG: the commands that took longest to be answered, whatever they waited for: a disk, an election, a long script.

from libc.stdint cimport int64_t, uint32_t

from tenure._redis.connections.state.compiled cimport Client, ClientSide
from tenure._store.tree.compiled cimport Key

cdef enum:
    SLOW_NS = 10000000          # Redis's default; it is fixed here

# Records a slow command.
cdef void note_slow(ClientSide* s, const Client* c, const Key* arguments, uint32_t count, int64_t took_ns) noexcept nogil
cdef bint slowlog(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil       # False without memory
