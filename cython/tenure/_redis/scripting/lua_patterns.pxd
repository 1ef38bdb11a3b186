"""string.find, match, gmatch and gsub for scripts, as Lua 5.1 has them, but within limits of time.

Lua's own matcher backtracks and cannot be interrupted, so a pattern of thirty bytes can run for years. This one checks
the clock.
"""

from tenure._redis.scripting.lua cimport State

# Adds the functions to the `string` table, which is on top of the stack.
cdef void put_patterns(State* L) noexcept nogil
