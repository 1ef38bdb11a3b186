"""Executes a command, as a read of a committed state or as an atomic write on the head."""

from libc.stdint cimport int32_t, int64_t, uint32_t

from tenure._core.vec cimport Vec
from tenure._redis.call cimport Call, Command, Key
from tenure._store.state.store cimport Store
from tenure._store.tree.node cimport Root

# Finds the command and checks how many arguments it has. Null: the reply says what is wrong.
cdef const Command* check_request(const Key* arguments, uint32_t count, Vec[char]* reply) noexcept nogil

# Each replies by appending to `call.reply`; `command`, `arguments`, `count`, `database`, `protocol` and `reply` are filled in.

# Runs a read-only command on a pinned root, on any thread. False: it must run as an atomic write; the reply is unchanged.
cdef bint execute_read(Call* call, const char* base, const Root* root, int64_t now_ms) noexcept nogil
# Runs any command as its own atomic write. Whatever it could not finish is undone, and the reply says why. Where
# `call.pausable` is set it may return with `call.resume` set: it is not over, and nothing was replied.
cdef void execute_atomic_write(Call* call, Store* store, int64_t now_ms) noexcept nogil
# Continues a paused atomic write for about a millisecond; it may pause again. `give_up` aborts it, undoes its changes,
# and replies that it was killed.
cdef void resume_atomic_write(Call* call, bint give_up) noexcept nogil
