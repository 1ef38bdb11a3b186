"""The entries of SLOWLOG; see `slowlog.hpp`."""

from tenure._core.vec cimport Vec
from tenure._redis.connections.state.compiled cimport SlowCommands


cdef extern from "tenure/_redis/connections/diagnostics/slowlog.hpp" namespace "tenure" nogil:
    SlowCommands* slow_commands_new() noexcept
    void slow_commands_free(SlowCommands* slow) noexcept
    void slow_commands_add(SlowCommands* slow, const char* entry, size_t size) noexcept
    size_t slow_commands_count(SlowCommands* slow) noexcept
    void slow_commands_clear(SlowCommands* slow) noexcept
    bint slow_commands_reply(SlowCommands* slow, size_t most, Vec[char]* out) noexcept
