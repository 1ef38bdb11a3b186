"""INFO: the state and the statistics of this member, under the names that dashboards for Redis read. Any thread."""

from libc.stdint cimport int64_t, uint32_t

from tenure._redis.connections.state.types cimport Client, ClientSide, Front
from tenure._store.tree.node cimport Key

cdef struct ShownMemory:
    # The memory settings in force, as Redis clients see them.
    int64_t limit               # 0: none
    const char* policy
    char databases[48]          # the evictable databases, such as "1,2"

cdef void read_memory_settings(const Front* f, ShownMemory* shown) noexcept nogil
cdef bint info(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil       # False without memory
cdef void reset_statistics(const Front* f) noexcept nogil       # CONFIG RESETSTAT
cdef const char* redis_mode(const Front* f) noexcept nogil      # for INFO and HELLO

cdef inline const char* server_version() noexcept nogil:
    """The version of Redis that these commands are compatible with."""
    return b"7.4.0"
