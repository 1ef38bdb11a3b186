"""The C functions that `lua_sandbox.pyx` wraps around every script, to pass its arguments and build its reply."""

from tenure._redis.scripting.lua cimport State

# Returns the arguments for `xpcall`: the script's function, `keep_error`, and the function's own arguments. Upvalues:
# `keep_error`, "KEYS", "ARGV".
cdef int begin_script(State* L) noexcept nogil
# Takes the script's success flag and result, and replies. Upvalues: those of `push_reply_names`.
cdef int end_script(State* L) noexcept nogil
# The error handler: records an error's text and location for the reply.
cdef int keep_error(State* L) noexcept nogil
