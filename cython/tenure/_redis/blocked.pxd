"""Commands that wait for a key: BLPOP and its kin, XREAD with BLOCK.

A command that finds nothing says which keys it waits for and replies nothing; it is made again, from its beginning, when one of
them has changed. Only a unit that is a command by itself waits: in a transaction or a script it finds nothing and says so.
"""

from libc.stdint cimport int64_t, uint32_t

from tenure._redis.call cimport Call, Command
from tenure._store.elements cimport Type
from tenure._store.node cimport Key

# Whether this request asks to wait if it must.
cdef bint asks_to_wait(const Command* command, const Key* arguments, uint32_t count) noexcept nogil
# Seconds, as most of them take their time limit. False: it is none, and the reply says so.
cdef bint take_patience(Call* c, Key argument, int64_t* timeout_ms) noexcept nogil
# False: it may not wait, or not any longer, and says what it says when there is nothing. `timeout_ms` 0: for ever.
# `even_gone`: a key that goes is news too. `note`: given back by `noted` when the command is made again.
cdef bint wait_for(
    Call* c, const Key* keys, uint32_t count, int64_t timeout_ms, bint even_gone, Key note) noexcept nogil
# What the command noted when it began to wait; no bytes: it comes for the first time.
cdef Key noted(const Call* c) noexcept nogil
# Whether the command was blocked and `key` does not hold a `type` now. A blocked command skips such a key and keeps waiting:
# only a new command is refused for a wrong type.
cdef bint still_lacks(Call* c, Key key, Type type) noexcept nogil
