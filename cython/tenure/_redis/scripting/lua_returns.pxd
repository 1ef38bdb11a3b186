"""A script's errors name the line of the failed call. Unlike Lua 5.1, LuaJIT forgets that line for a tail call (`return
redis.call(...)`). So such calls are put in parentheses, which makes them ordinary calls.
"""

from tenure._core.vec cimport Vec
from tenure._store.tree.node cimport Key

# False: nothing needs parentheses (or no memory), and `out` is undefined. Line numbers do not change.
cdef bint keep_returns(Key text, Vec[char]* out) noexcept nogil
