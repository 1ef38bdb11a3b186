# SLOWLOG: slow commands. The duration includes all waiting, such as for a disk, an election or a long script.

from libc.stdint cimport int64_t, uint32_t

from tenure._redis.connections.state.compiled cimport Client, ClientSide
from tenure._store.tree.compiled cimport Key

cdef enum:
    SLOWLOG_THRESHOLD_NS = 10_000_000  # Redis's default; not configurable here

cdef void record_slow_command(
    ClientSide* s, const Client* c, const Key* arguments, uint32_t count, int64_t took_ns) noexcept nogil
cdef bint slowlog(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil       # False if out of memory
