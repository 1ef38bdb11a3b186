"""`cjson` for scripts: JSON as lua-cjson 2.1 writes and reads it."""

from tenure._redis.scripting.lua cimport State
from tenure._redis.scripting.lua_interpreter cimport Interpreter

cdef void push_json(State* L) noexcept nogil
cdef void reset_json(Interpreter* i) noexcept nogil        # restores the default settings after a script changed them
