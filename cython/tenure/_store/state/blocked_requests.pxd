# The leader's table of requests that block until a key changes, such as BLPOP.
#
# A *waiter* is a blocked request: its *waiter id* (the increasing number that the host gave it), and the keys that it waits
# for in one database. A write that changes such a key *touches* the key. The key's waiters are then retried one at a time in
# order of arrival, because the first may leave nothing for the next. None of this is replicated: a blocked request has
# changed nothing, and is sent to the next leader when leadership changes.
#
#     signal     a touched key, and the last waiter id that was retried for that key; the next higher waiter id is retried next
#     held       a waiter for a turn, a claim or a client's lease (held_writes.pyx)
#     lane       the held requests of one connection. Only the first has keys; each of the others is retried once it is first.
#
# Adding, waking or removing a waiter takes logarithmic time for each of its keys. Only the store's writer uses the table.

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._core.treap cimport Treap, TreapNode
from tenure._core.vec cimport Vec
from tenure._store.tree.compiled cimport Key

cdef enum:
    LANE_KEY_INDEX = 0xFFFFFFFE
    ALIAS_KEY_INDEX = 0xFFFFFFFF
    WITHDRAWN_DEADLINE = 0

cdef struct WaitedKey:
    TreapNode node              # must be the first field, because its address is cast to WaitedKey*
    Waiter* waiter
    uint32_t key_index          # an index into the waiter's keys, or the constant for its alias or its lane

cdef struct Waiter:
    uint64_t waiter_id
    int64_t deadline_ms         # the deadline, in the group's time; INT64_MAX if none
    bint wake_on_delete         # the waiter is also retried when one of its keys is deleted
    bint is_held
    uint32_t database
    uint32_t key_count
    Key* keys                   # stored after the struct, in one allocation with `by_key`, the keys' bytes and the note
    Key note                    # bytes that the blocked command saved, and gets back when it is retried
    uint64_t alias              # a number by which the waiter can be signalled without a key (`blocked_set_alias`); 0 if none
    uint64_t lane               # 0 if none
    WaitedKey* by_key
    WaitedKey by_waiter_id, by_deadline, by_alias, by_lane

cdef struct Signal:
    uint64_t digest
    uint64_t last_visited_waiter_id

cdef struct BlockedRequests:
    Treap waiters                 # by waiter id
    Treap keys                    # a node for each key, alias and lane of each waiter; by digest, then by waiter id
    Treap deadlines               # by deadline, then by waiter id. A deadline that has been found to be over counts as 0.
    Vec[Signal] signals
    size_t held_count
    bint may_hold                 # a turn, a lease or a held request may exist, so every request must be checked
    uint32_t wake_on_delete       # the number of waiters with `wake_on_delete`
    Waiter* retrying              # the waiter that is being retried; the table frees it
    bint timed_out                # the waiter in `retrying` is being retried because it has timed out

# Adds a waiter. `note` is copied, and the command gets it back when it is retried. Returns null if out of memory.
cdef Waiter* blocked_add(
    BlockedRequests* w, uint64_t waiter_id, int64_t until_ms, bint wake_on_delete, uint32_t database, const Key* keys,
    uint32_t count, Key note) noexcept nogil
# Marks a waiter that was just added as held, and puts it into `lane`, unless that is 0.
cdef void blocked_hold(BlockedRequests* w, Waiter* waiter, uint64_t lane) noexcept nogil
# Gives a waiter an id other than 0, which `blocked_signal` accepts instead of a key.
cdef void blocked_set_alias(BlockedRequests* w, uint64_t waiter_id, uint64_t alias) noexcept nogil
cdef void blocked_remove(BlockedRequests* w, uint64_t waiter_id) noexcept nogil
# Cancels the wait of the waiters with this key and note. Their deadline becomes WITHDRAWN_DEADLINE, so they time out at once.
cdef void blocked_withdraw(BlockedRequests* w, uint32_t database, Key key, Key note) noexcept nogil

# These return the waiter with the lowest waiter id; null if there is none.
cdef const Waiter* blocked_first_for_key(const BlockedRequests* w, uint32_t database, Key key) noexcept nogil
cdef const Waiter* blocked_first_in_lane(const BlockedRequests* w, uint64_t lane) noexcept nogil
# Returns the waiter that follows `waiter` in its lane; null if there is none.
cdef const Waiter* blocked_next_in_lane(const BlockedRequests* w, const Waiter* waiter) noexcept nogil
# INT64_MAX if no waiter has a deadline.
cdef int64_t blocked_earliest_deadline_ms(const BlockedRequests* w) noexcept nogil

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
# Removes the first to arrive of the waiters that have timed out, and returns its waiter id; 0 if none.
cdef uint64_t blocked_retry_timed_out(BlockedRequests* w, int64_t now_ms) noexcept nogil
# Returns the waiter of `waiter_id` if that request is being retried; null on a request's first attempt.
cdef const Waiter* blocked_find_retrying(const BlockedRequests* w, uint64_t waiter_id) noexcept nogil
