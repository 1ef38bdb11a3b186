"""The lines that MONITOR shows; see `monitors.hpp`."""

from libc.stdint cimport uint64_t

from tenure._core.vec cimport Vec
from tenure._redis.connections.state.compiled cimport Monitors


cdef extern from "tenure/_redis/connections/diagnostics/monitors.hpp" namespace "tenure" nogil:
    Monitors* monitors_new() noexcept
    void monitors_free(Monitors* monitors) noexcept
    void monitors_append(Monitors* monitors, const char* line, size_t size) noexcept
    uint64_t monitors_join(Monitors* monitors) noexcept
    void monitors_leave(Monitors* monitors) noexcept
    bint monitors_read(Monitors* monitors, uint64_t* at, Vec[char]* out) noexcept
    bint monitors_watched(const Monitors* monitors) noexcept
