"""`struct` for scripts: packs and unpacks binary data by a format string, like the Lua 5.1 library of that name."""

from tenure._redis.scripting.lua cimport State

cdef void push_struct(State* L) noexcept nogil
