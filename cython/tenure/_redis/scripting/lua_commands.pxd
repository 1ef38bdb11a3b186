"""`redis.call` and the rest of the table `redis`, for scripts."""

from libc.stdint cimport uint32_t

from tenure._redis.scripting.lua cimport State

# Pushes the table; the one that libraries see while they are loaded.
cdef void push_commands(State* L) noexcept nogil
cdef void push_loading_commands(State* L) noexcept nogil
# Raises {err = text}.
cdef int raise_error(State* L, const char* text) noexcept nogil
cdef uint32_t flag_of(const char* name, size_t size) noexcept nogil        # of ScriptFlags; 0: there is none of this name
cdef const char* flag_name(uint32_t flag) noexcept nogil
cdef bint is_plain_name(const char* text, size_t size) noexcept nogil      # of libraries and functions
