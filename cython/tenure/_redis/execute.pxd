# Executes a command, as a read of a committed state or as an atomic write on the head.

from libc.stdint cimport int64_t, uint32_t

from tenure._core.vec cimport Vec
from tenure._store.state.compiled cimport Store
from tenure._store.tree.compiled cimport Key, Root

# Finds the command and checks its arity. On failure, appends an error to `reply` and returns null.
cdef const Command* check_request(const Key* arguments, uint32_t count, Vec[char]* reply) noexcept nogil

# The functions below append to `call.reply`. The caller fills in `command`, `arguments`, `count`, `database`, `protocol` and
# `reply`.

# Runs a read-only command on a pinned root, on any thread. Returns False, with the reply unchanged, if the command must run
# as an atomic write instead.
cdef bint execute_read(Call* call, const char* base, const Root* root, int64_t now_ms) noexcept nogil
# Runs any command as its own atomic write. If the command cannot finish, its changes are undone and the reply has the error.
# With `call.pausable`, the function may return with `call.resume` set: the command is then paused and has not replied.
cdef void execute_atomic_write(Call* call, Store* store, int64_t now_ms) noexcept nogil
# Continues a paused atomic write for about a millisecond; the write may pause again. `give_up` aborts the command, undoes its
# changes, and replies that it was killed.
cdef void resume_atomic_write(Call* call, bint give_up) noexcept nogil
