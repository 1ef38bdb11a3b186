"""Converts replies to Lua values and back, as Redis does. Call inside a protected call."""

from tenure._core.vec cimport Vec
from tenure._redis.call cimport Call
from tenure._redis.scripting.lua cimport State

cdef enum:
    REPLY_NAMES = 8             # upvalues of the function that calls reply_value: see `push_reply_names`

# Pushes the value of one complete RESP2 or RESP3 reply.
cdef void push_reply(State* L, const char* reply, size_t size) noexcept nogil
# Pushes the table {err = text}.
cdef void push_error(State* L, const char* text, size_t size) noexcept nogil
cdef void push_reply_names(State* L) noexcept nogil
# Replies with the value on top of the stack, and pops it. `protocol` is the version that the script chose with
# `redis.setresp`.
cdef void reply_value(State* L, Call* c, int protocol, int depth) noexcept nogil
