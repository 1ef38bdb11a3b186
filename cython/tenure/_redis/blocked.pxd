"""Support for commands that block on a key, such as BLPOP and XREAD with BLOCK.

A command that finds nothing registers its keys and does not reply. It runs again from the start when one of them changes.
Inside a transaction or a script it never blocks, and replies that there is nothing.
"""

from libc.stdint cimport int64_t, uint32_t

from tenure._redis.call cimport Call, Command
from tenure._store.state.elements cimport Type
from tenure._store.tree.node cimport Key

# Whether this request may block.
cdef bint asks_to_wait(const Command* command, const Key* arguments, uint32_t count) noexcept nogil
# Parses a timeout in seconds. False: it is invalid, and the reply says so.
cdef bint take_timeout(Call* c, Key argument, int64_t* timeout_ms) noexcept nogil
# Blocks the command. False: it may not block or has timed out, and must give its empty reply. `timeout_ms` 0: no limit.
# `even_gone`: also wake when a key is deleted. `noted` returns `note` when the command runs again.
cdef bint wait_for(
    Call* c, const Key* keys, uint32_t count, int64_t timeout_ms, bint even_gone, Key note) noexcept nogil
# The note that the command saved when it blocked; empty on its first attempt.
cdef Key noted(const Call* c) noexcept nogil
# Whether the command was blocked and `key` does not hold a `type` now. A blocked command skips such a key and keeps waiting:
# only a new command is refused for a wrong type.
cdef bint still_lacks(Call* c, Key key, Type type) noexcept nogil
