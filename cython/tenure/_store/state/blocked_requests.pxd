# The leader's table of requests that block until a key changes, such as BLPOP.
#
# A *waiter* is a request's *ticket* (the increasing number that the host gave it) plus the keys that it waits for in one
# database. A write that changes such a key *touches* the key. The key's waiters are then retried one at a time in
# order of arrival, because the first may leave nothing for the next. None of this is replicated: a blocked request has
# changed nothing, and is sent to the next leader when leadership changes.
#
#     signal     a touched key, and the last ticket that was retried for that key; the next higher ticket is retried next
#
# Only the store's writer uses the table.

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._store.tree.compiled cimport Key

cdef enum:
    BY_ID = 0xFFFFFFFF
    WITHDRAWN = 0

cdef struct Waiter:
    uint64_t ticket
    int64_t until_ms            # the deadline, in the group's time; INT64_MAX if none
    bint even_gone              # the waiter is also retried when one of its keys is deleted
    uint32_t database
    uint32_t count
    Key* keys                   # stored after the struct, in one allocation with the keys' bytes and the note
    Key note                    # bytes that the blocked command saved, and gets back when it is retried
    uint64_t id                 # a number by which the waiter can be signalled without a key (`blocked_identify`); 0 if none

cdef struct WaitedKey:
    uint64_t digest
    uint64_t ticket
    Waiter* waiter
    uint32_t which              # an index into the waiter's keys; BY_ID: this entry stands for the waiter's id

cdef struct Signal:
    uint64_t digest
    uint64_t named

cdef struct BlockedRequests:
    Vec[Waiter*] waiters        # sorted by ticket
    Vec[WaitedKey] keys         # an entry for each key or id of each waiter; sorted by digest, then by ticket
    Vec[Signal] signals
    int64_t earliest_ms         # no waiter times out before this
    uint32_t even_gone          # the number of waiters with `even_gone`
    Waiter* named               # the waiter that is being retried; the table frees it
    bint over                   # the waiter in `named` is being retried because it has timed out

# Adds a waiter. `note` is copied, and the command gets it back when it is retried. Returns False if out of memory.
cdef bint blocked_add(
    BlockedRequests* w, uint64_t ticket, int64_t until_ms, bint even_gone, uint32_t database, const Key* keys, uint32_t count,
    Key note) noexcept nogil
# Gives a waiter an id, which `blocked_signal` accepts instead of a key. False if out of memory.
cdef bint blocked_identify(BlockedRequests* w, uint64_t ticket, uint64_t id) noexcept nogil
cdef void blocked_forget(BlockedRequests* w, uint64_t ticket) noexcept nogil
# Cancels the wait of the waiters with this key and note. Their deadline becomes WITHDRAWN, so they time out at once.
cdef void blocked_withdraw(BlockedRequests* w, uint32_t database, Key key, Key note) noexcept nogil

# Reports that a key was changed.
cdef void blocked_touch(BlockedRequests* w, uint32_t database, Key key) noexcept nogil
# Takes a key's digest or a waiter's id, and marks the matching waiters for a retry.
cdef void blocked_signal(BlockedRequests* w, uint64_t digest) noexcept nogil

# Returns the next signalled waiter with its key; null if none. The caller then retries the waiter (`blocked_name`), skips
# the waiter (`blocked_pass`), or drops the signal and so skips all the key's waiters (`blocked_drop`).
cdef const WaitedKey* blocked_signalled(BlockedRequests* w) noexcept nogil
cdef uint64_t blocked_name(BlockedRequests* w, const WaitedKey* key) noexcept nogil
cdef void blocked_pass(BlockedRequests* w, const WaitedKey* key) noexcept nogil
cdef void blocked_drop(BlockedRequests* w) noexcept nogil
# Removes a waiter that has timed out and returns its ticket; 0 if none.
cdef uint64_t blocked_name_late(BlockedRequests* w, int64_t now_ms) noexcept nogil
# Returns the waiter of `ticket` if that request is being retried; null on a request's first attempt.
cdef const Waiter* blocked_named(const BlockedRequests* w, uint64_t ticket) noexcept nogil
