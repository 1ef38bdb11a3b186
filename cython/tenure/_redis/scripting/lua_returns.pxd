"""A script's errors name the line of the failed call. Unlike Lua 5.1, LuaJIT forgets that line for a tail call (`return
redis.call(...)`). So such calls are put in parentheses, which makes them ordinary calls.
"""

from tenure._core.vec cimport Vec
from tenure._store.tree.node cimport Key

# Writes the rewritten script to `out`, with the same line numbers. Returns False, and leaves `out` undefined, if nothing
# needs parentheses or memory runs out.
cdef bint keep_returns(Key text, Vec[char]* out) noexcept nogil
