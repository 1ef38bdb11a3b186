# `redis.call` and the rest of the table `redis`, for scripts.

from libc.stdint cimport uint32_t

cdef uint32_t parse_script_flag(const char* name, size_t size) noexcept nogil   # the ScriptFlags value with this name, or 0
cdef const char* flag_name(uint32_t flag) noexcept nogil
cdef bint is_valid_function_name(const char* text, size_t size) noexcept nogil  # whether it is a valid library or function name
