"""`redis.call` and the rest of the table `redis`, for scripts."""

from libc.stdint cimport uint32_t

from tenure._redis.scripting.lua cimport State

# Push the `redis` table: the full one, or the reduced one that a library sees during FUNCTION LOAD.
cdef void push_commands(State* L) noexcept nogil
cdef void push_loading_commands(State* L) noexcept nogil
# Raises {err = text}.
cdef int raise_error(State* L, const char* text) noexcept nogil
cdef uint32_t flag_of(const char* name, size_t size) noexcept nogil        # the ScriptFlags value with this name, or 0
cdef const char* flag_name(uint32_t flag) noexcept nogil
cdef bint is_plain_name(const char* text, size_t size) noexcept nogil      # whether it is a valid library or function name
