# Support for commands that block on a key, such as BLPOP and XREAD with BLOCK.
#
# A command that finds no data registers its keys and does not reply. It runs again from the start when one of the keys changes.
# Inside a transaction or a script, the command never blocks and gives its empty reply at once.

from libc.stdint cimport int64_t, uint32_t

from tenure._store.state.compiled cimport Type
from tenure._store.tree.compiled cimport Key

# Whether this request may block.
cdef bint request_may_block(const Command* command, const Key* arguments, uint32_t count) noexcept nogil
# Parses a timeout in seconds. If the timeout is invalid, replies with an error and returns False.
cdef bint parse_block_timeout(Call* c, Key argument, int64_t* timeout_ms) noexcept nogil
# Blocks the command. Returns False if the command may not block or has timed out; it must then give its empty reply.
# A `timeout_ms` of 0 means no limit. With `wake_on_delete`, the deletion of a key also wakes the command. When the command runs
# again, `saved_block_note` returns `note`.
cdef bint block_on_keys(
    Call* c, const Key* keys, uint32_t count, int64_t timeout_ms, bint wake_on_delete, Key note) noexcept nogil
# The note that the command saved when it blocked; empty on its first attempt.
cdef Key saved_block_note(const Call* c) noexcept nogil
# Whether the command was blocked and `key` is now missing or not of this `type`. A blocked command skips such a key and keeps
# waiting: only a new command is refused for a wrong type.
cdef bint should_keep_waiting(Call* c, Key key, Type type) noexcept nogil
