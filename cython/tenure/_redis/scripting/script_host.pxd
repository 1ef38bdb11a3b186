"""The C functions that `lua_sandbox.pyx` wraps around every script, to pass its arguments and build its reply."""

from tenure._redis.scripting.lua cimport State

# The script's function, `keep_error`, and what the function is called with. Upvalues: `keep_error`, "KEYS", "ARGV".
cdef int begin_script(State* L) noexcept nogil
# Of whether it succeeded, and what it returned. Upvalues: as `push_reply_names` has them.
cdef int end_script(State* L) noexcept nogil
# Where an error is raised: its text and its place, for the reply.
cdef int keep_error(State* L) noexcept nogil
