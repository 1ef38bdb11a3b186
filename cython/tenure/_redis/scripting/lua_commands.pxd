"""`redis.call` and the rest of the table `redis`, for scripts."""

from libc.stdint cimport int64_t, uint32_t

from tenure._redis.scripting.lua cimport State
from tenure._redis.scripting.lua_interpreter cimport Interpreter, Outcome

# Pushes the table; the one that libraries see while they are loaded.
cdef void push_commands(State* L) noexcept nogil
cdef void push_loading_commands(State* L) noexcept nogil
# Aborts the script from a C function that Lua called, which must return this result. Scripts cannot catch it.
cdef int leave(State* L, Interpreter* i, Outcome outcome) noexcept nogil
# For long-running functions that cannot be suspended: counts `steps`, and raises a Lua error when the time is up.
cdef void look_up(State* L, Interpreter* i, uint32_t steps) noexcept nogil
# For functions that call back into Lua: raises an error before nested calls overflow the thread's stack.
cdef void descend(State* L, const Interpreter* i) noexcept nogil
# Whether a script that cannot be suspended has held its thread for too long.
cdef bint is_held(Interpreter* i, int64_t now_ns) noexcept nogil
# Raises {err = text}.
cdef int raise_error(State* L, const char* text) noexcept nogil
cdef uint32_t flag_of(const char* name, size_t size) noexcept nogil        # of ScriptFlags; 0: there is none of this name
cdef const char* flag_name(uint32_t flag) noexcept nogil
cdef bint is_plain_name(const char* text, size_t size) noexcept nogil      # of libraries and functions
