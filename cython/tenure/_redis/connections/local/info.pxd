# INFO: this member's state and statistics, under the names that Redis dashboards expect. Thread-safe.

from libc.stdint cimport int64_t

cdef struct MemorySettingsInfo:
    # The memory settings in effect, as Redis clients see them.
    int64_t limit               # 0 if unlimited
    const char* policy
    char databases[48]          # the evictable databases, such as "1,2"


cdef inline const char* server_version() noexcept nogil:
    """The version of Redis that these commands are compatible with."""
    return b"7.4.0"
