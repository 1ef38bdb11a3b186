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
    ID_KEY_INDEX = 0xFFFFFFFF
    WITHDRAWN_DEADLINE = 0

cdef struct Waiter:
    uint64_t ticket
    int64_t deadline_ms         # the deadline, in the group's time; INT64_MAX if none
    bint wake_on_delete         # the waiter is also retried when one of its keys is deleted
    uint32_t database
    uint32_t key_count
    Key* keys                   # stored after the struct, in one allocation with the keys' bytes and the note
    Key note                    # bytes that the blocked command saved, and gets back when it is retried
    uint64_t id                 # a number by which the waiter can be signalled without a key (`blocked_set_id`); 0 if none

cdef struct WaitedKey:
    uint64_t digest
    uint64_t ticket
    Waiter* waiter
    uint32_t key_index          # an index into the waiter's keys; ID_KEY_INDEX: this entry stands for the waiter's id

cdef struct Signal:
    uint64_t digest
    uint64_t last_visited_ticket

cdef struct BlockedRequests:
    Vec[Waiter*] waiters          # sorted by ticket
    Vec[WaitedKey] keys           # an entry for each key or id of each waiter; sorted by digest, then by ticket
    Vec[Signal] signals
    int64_t earliest_deadline_ms  # no waiter times out before this
    uint32_t wake_on_delete       # the number of waiters with `wake_on_delete`
    Waiter* retrying              # the waiter that is being retried; the table frees it
    bint timed_out                # the waiter in `retrying` is being retried because it has timed out

# Adds a waiter. `note` is copied, and the command gets it back when it is retried. Returns False if out of memory.
cdef bint blocked_add(
    BlockedRequests* w, uint64_t ticket, int64_t until_ms, bint wake_on_delete, uint32_t database, const Key* keys,
    uint32_t count, Key note) noexcept nogil
# Gives a waiter an id, which `blocked_signal` accepts instead of a key. False if out of memory.
cdef bint blocked_set_id(BlockedRequests* w, uint64_t ticket, uint64_t id) noexcept nogil
cdef void blocked_remove(BlockedRequests* w, uint64_t ticket) noexcept nogil
# Cancels the wait of the waiters with this key and note. Their deadline becomes WITHDRAWN_DEADLINE, so they time out at once.
cdef void blocked_withdraw(BlockedRequests* w, uint32_t database, Key key, Key note) noexcept nogil

# Reports that a key was changed.
cdef void blocked_signal_key(BlockedRequests* w, uint32_t database, Key key) noexcept nogil
# Takes a key's digest or a waiter's id, and marks the matching waiters for a retry.
cdef void blocked_signal(BlockedRequests* w, uint64_t digest) noexcept nogil

# Returns the next signalled waiter with its key; null if none. The caller then retries the waiter (`blocked_retry`), skips
# the waiter (`blocked_skip`), or drops the signal and so skips all the key's waiters (`blocked_drop_signal`).
cdef const WaitedKey* blocked_next_signalled(BlockedRequests* w) noexcept nogil
cdef uint64_t blocked_retry(BlockedRequests* w, const WaitedKey* key) noexcept nogil
cdef void blocked_skip(BlockedRequests* w, const WaitedKey* key) noexcept nogil
cdef void blocked_drop_signal(BlockedRequests* w) noexcept nogil
# Removes a waiter that has timed out and returns its ticket; 0 if none.
cdef uint64_t blocked_retry_timed_out(BlockedRequests* w, int64_t now_ms) noexcept nogil
# Returns the waiter of `ticket` if that request is being retried; null on a request's first attempt.
cdef const Waiter* blocked_find_retrying(const BlockedRequests* w, uint64_t ticket) noexcept nogil
