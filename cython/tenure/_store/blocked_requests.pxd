"""Who waits for keys to change, on the leader: BLPOP and its kin.

A waiter is a ticket of the host's and the keys of one database that it looks at. A unit that changes one of them *touches* it,
and then those who wait for it are named in order of arrival, one after another, to be tried again: the first may take what has
come and leave nothing for the next. Nothing of this is replicated: a blocked request has changed nothing, and is sent to the
next leader when this one leads no more.

    signal     a touched key, and the last ticket that was named for it: the next one is the first above it

One thread.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._store.node cimport Key

cdef enum:
    BY_ID = 0xFFFFFFFF
    WITHDRAWN = 0

cdef struct Waiter:
    uint64_t ticket
    int64_t until_ms            # of the group's time; INT64_MAX: for ever
    bint even_gone              # tried again also when a key is gone
    uint32_t database
    uint32_t count
    Key* keys                   # behind the struct, and their bytes, and the note
    Key note                    # what the command wants to know when it is tried again
    uint64_t id                 # of its request, see `blocked_identify`; 0: it has none

cdef struct WaitedKey:
    uint64_t digest
    uint64_t ticket
    Waiter* waiter
    uint32_t which              # of its keys; BY_ID: it is no key

cdef struct Signal:
    uint64_t digest
    uint64_t named

cdef struct BlockedRequests:
    Vec[Waiter*] waiters        # by ticket
    Vec[WaitedKey] keys         # by digest, then ticket
    Vec[Signal] signals
    int64_t earliest_ms         # nobody's time is up before
    uint32_t even_gone          # how many of them there are
    Waiter* named               # it does not wait any more, and is being tried; owned
    bint over                   # ... for the last time: its time is up

# It waits from now on. `note`: kept for it. False without memory.
cdef bint blocked_add(
    BlockedRequests* w, uint64_t ticket, int64_t until_ms, bint even_gone, uint32_t database, const Key* keys, uint32_t count,
    Key note) noexcept nogil
# One that waits gets an id, which `blocked_signal` may name instead of a key. False without memory.
cdef bint blocked_identify(BlockedRequests* w, uint64_t ticket, uint64_t id) noexcept nogil
cdef void blocked_forget(BlockedRequests* w, uint64_t ticket) noexcept nogil
# Those that wait for this key with this note are withdrawn: they are named soon, and find that they waited until WITHDRAWN.
cdef void blocked_withdraw(BlockedRequests* w, uint32_t database, Key key, Key note) noexcept nogil
cdef void blocked_clear(BlockedRequests* w) noexcept nogil         # nobody waits any more; all memory is given back

# A key was changed. / Any key of a database may have been.
cdef void blocked_touch(BlockedRequests* w, uint32_t database, Key key) noexcept nogil
cdef void blocked_touch_database(BlockedRequests* w, uint32_t database) noexcept nogil
cdef void blocked_signal(BlockedRequests* w, uint64_t digest) noexcept nogil

# The next one for whom a signal is meant, and the key; null: there is none. Then: it is taken out and named; or it is passed
# over; or nobody else is meant either.
cdef const WaitedKey* blocked_signalled(BlockedRequests* w) noexcept nogil
cdef uint64_t blocked_name(BlockedRequests* w, const WaitedKey* key) noexcept nogil
cdef void blocked_pass(BlockedRequests* w, const WaitedKey* key) noexcept nogil
cdef void blocked_drop(BlockedRequests* w) noexcept nogil
# One whose time is up, taken out; 0: there is none.
cdef uint64_t blocked_name_late(BlockedRequests* w, int64_t now_ms) noexcept nogil
# What was kept for this ticket, which was named last; null: it comes for the first time.
cdef const Waiter* blocked_named(const BlockedRequests* w, uint64_t ticket) noexcept nogil
