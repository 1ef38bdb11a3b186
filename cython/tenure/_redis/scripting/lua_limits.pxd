"""Keeps a running script within its time and its stack.

Lua calls a hook after a number of instructions, and the hook checks the clock. But one instruction may call a function
that works through a whole string, table or key. So the hook runs more often once the script has a large string or table,
and at once after a slow command. Functions whose work has no such bound count their steps.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._redis.scripting.lua cimport State
from tenure._redis.scripting.lua_interpreter cimport Interpreter, Outcome

# Sets the hook for the state's largest block of memory. Call it again when a block exceeds `paced_bytes`.
cdef void pace_hook(Interpreter* i, uint64_t largest_bytes) noexcept nogil
# Call this after a call that may be slow. If the script is far past its time slice, the hook runs at the next instruction.
cdef void check_soon_if_late(Interpreter* i) noexcept nogil
# Aborts the script from a C function that Lua called. That function must return the result. Scripts cannot catch the abort.
cdef int leave(State* L, Interpreter* i, Outcome outcome) noexcept nogil
# For long-running functions that cannot be suspended: counts `steps`, and raises a Lua error when the time is up.
cdef void look_up(State* L, Interpreter* i, uint32_t steps) noexcept nogil
# For functions that call back into Lua: raises an error before nested calls overflow the thread's stack.
cdef void descend(State* L, const Interpreter* i) noexcept nogil
# Whether a script that cannot be suspended has held its thread for too long.
cdef bint is_held(Interpreter* i, int64_t now_ns) noexcept nogil
