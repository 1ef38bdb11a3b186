"""Keeps blocked requests in arrays sorted by ticket and by key, and finds those that a write wakes."""

from libc.stdint cimport INT64_MAX, UINT64_MAX, int64_t, uint32_t, uint64_t
from libc.stdlib cimport free, malloc
from libc.string cimport memcmp
from tenure._core.vec cimport Vec
from tenure._store.tree.compiled cimport digest_bytes

ctypedef bint (*Order)(WaitedKey a, WaitedKey b) noexcept nogil

cdef extern from "<algorithm>" namespace "std" nogil:
    void sort(WaitedKey* begin, WaitedKey* end, Order before) noexcept
    void inplace_merge(WaitedKey* begin, WaitedKey* middle, WaitedKey* end, Order before) noexcept

cdef enum:
    # If a waiter has at most this many keys, they are inserted and removed one by one, which shifts the sorted array
    # each time. More keys are merged or removed in one pass.
    BULK_KEYS_THRESHOLD = 32
    # `blocked_signal` searches this many of the latest signals for the same key, before it adds a new one. A missed
    # duplicate only costs a retry.
    RECENT_SIGNALS = 32

# A special value of `Signal.last_visited_ticket`: the key has no waiter left to retry. Such signals precede all others in
# `BlockedRequests.signals`.
cdef uint64_t SIGNAL_DONE = UINT64_MAX


cdef bint waited_key_less(WaitedKey a, WaitedKey b) noexcept nogil:
    return a.digest < b.digest or (a.digest == b.digest and a.ticket < b.ticket)


cdef size_t position_of_ticket(const BlockedRequests* w, uint64_t ticket) noexcept nogil:
    """The position of the first waiter whose ticket is at least `ticket`."""
    cdef size_t low = 0, high = w.waiters.size, middle
    while low < high:
        middle = (low + high) // 2
        if w.waiters.data[middle].ticket < ticket:
            low = middle + 1
        else:
            high = middle
    return low


cdef size_t position_of_key(const BlockedRequests* w, uint64_t digest, uint64_t ticket) noexcept nogil:
    """The position of the first entry of `w.keys` that does not sort before (digest, ticket)."""
    cdef size_t low = 0, high = w.keys.size, middle
    cdef const WaitedKey* one
    while low < high:
        middle = (low + high) // 2
        one = &w.keys.data[middle]
        if one.digest < digest or (one.digest == digest and one.ticket < ticket):
            low = middle + 1
        else:
            high = middle
    return low


cdef Key append_key_copy(Vec[char]* out, Key bytes) noexcept nogil:
    cdef Key kept = Key(out.data + out.size, bytes.size)
    out.put(bytes.bytes, bytes.size)
    return kept


cdef Waiter* waiter_new(const Key* keys, uint32_t count, Key note) noexcept nogil:
    cdef size_t size = note.size
    cdef Waiter* waiter
    cdef Vec[char] out
    cdef uint32_t i
    for i in range(count):
        size += keys[i].size
    waiter = <Waiter*>malloc(sizeof(Waiter) + count * sizeof(Key) + size)
    if waiter == NULL:
        return NULL
    waiter.id = 0
    waiter.keys = <Key*>(waiter + 1)
    waiter.key_count = count
    out.borrow(<char*>(waiter.keys + count), size)
    for i in range(count):
        waiter.keys[i] = append_key_copy(&out, keys[i])
    waiter.note = append_key_copy(&out, note)
    if out.failed:
        free(waiter)
        return NULL
    return waiter


cdef bint blocked_add(
        BlockedRequests* w, uint64_t ticket, int64_t until_ms, bint wake_on_delete, uint32_t database, const Key* keys,
        uint32_t count, Key note) noexcept nogil:
    cdef Waiter* waiter
    cdef WaitedKey one
    cdef size_t earlier = w.keys.size
    cdef uint32_t i
    if not w.keys.reserve(w.keys.size + count) or not w.waiters.reserve(w.waiters.size + 1):
        return False
    waiter = waiter_new(keys, count, note)
    if waiter == NULL:
        return False
    waiter.ticket = one.ticket = ticket
    waiter.deadline_ms = until_ms
    waiter.wake_on_delete = wake_on_delete
    waiter.database = database
    one.waiter = waiter
    for i in range(count):
        one.digest = digest_bytes(keys[i].bytes, keys[i].size, database)
        one.key_index = i
        w.keys.insert(position_of_key(w, one.digest, ticket) if count <= BULK_KEYS_THRESHOLD else w.keys.size, one)
    if count > BULK_KEYS_THRESHOLD:
        sort(w.keys.data + earlier, w.keys.data + w.keys.size, waited_key_less)
        inplace_merge(w.keys.data, w.keys.data + earlier, w.keys.data + w.keys.size, waited_key_less)
    w.waiters.insert(position_of_ticket(w, ticket), waiter)
    w.earliest_deadline_ms = min(w.earliest_deadline_ms, until_ms) if w.waiters.size > 1 else until_ms
    w.wake_on_delete += wake_on_delete
    return True


cdef bint blocked_set_id(BlockedRequests* w, uint64_t ticket, uint64_t id) noexcept nogil:
    cdef size_t at = position_of_ticket(w, ticket)
    cdef WaitedKey one
    if at == w.waiters.size or w.waiters.data[at].ticket != ticket:
        return True
    one.digest = id
    one.ticket = ticket
    one.waiter = w.waiters.data[at]
    one.key_index = ID_KEY_INDEX
    if not w.keys.insert(position_of_key(w, id, ticket), one):
        return False
    one.waiter.id = id
    return True


cdef void remove_keys_singly(BlockedRequests* w, const Waiter* waiter) noexcept nogil:
    cdef uint64_t digest
    cdef uint32_t i
    for i in range(waiter.key_count):
        digest = digest_bytes(waiter.keys[i].bytes, waiter.keys[i].size, waiter.database)
        w.keys.remove(position_of_key(w, digest, waiter.ticket))
    if waiter.id:
        w.keys.remove(position_of_key(w, waiter.id, waiter.ticket))


cdef void remove_keys_in_one_pass(BlockedRequests* w, const Waiter* waiter) noexcept nogil:
    cdef size_t kept = 0, i
    for i in range(w.keys.size):
        if w.keys.data[i].waiter != waiter:
            w.keys.data[kept] = w.keys.data[i]
            kept += 1
    w.keys.size = kept


cdef Waiter* remove_waiter(BlockedRequests* w, size_t at) noexcept nogil:
    """Remove a waiter from the table."""
    cdef Waiter* waiter = w.waiters.data[at]
    if waiter.key_count <= BULK_KEYS_THRESHOLD:
        remove_keys_singly(w, waiter)
    else:
        remove_keys_in_one_pass(w, waiter)
    w.waiters.remove(at)
    w.wake_on_delete -= waiter.wake_on_delete
    return waiter


cdef void blocked_remove(BlockedRequests* w, uint64_t ticket) noexcept nogil:
    cdef size_t at = position_of_ticket(w, ticket)
    if at < w.waiters.size and w.waiters.data[at].ticket == ticket:
        free(remove_waiter(w, at))


cdef void blocked_withdraw(BlockedRequests* w, uint32_t database, Key key, Key note) noexcept nogil:
    cdef uint64_t digest = digest_bytes(key.bytes, key.size, database)
    cdef size_t i = position_of_key(w, digest, 0)
    cdef Waiter* waiter
    while i < w.keys.size and w.keys.data[i].digest == digest:
        waiter = w.keys.data[i].waiter
        if waiter.note.size == note.size and memcmp(waiter.note.bytes, note.bytes, note.size) == 0:
            waiter.deadline_ms = w.earliest_deadline_ms = WITHDRAWN_DEADLINE
        i += 1


cdef void blocked_clear(BlockedRequests* w) noexcept nogil:
    """Drops all waiters and frees all memory."""
    cdef size_t i
    for i in range(w.waiters.size):
        free(w.waiters.data[i])
    free(w.retrying)
    w.retrying = NULL
    w.waiters.release()
    w.keys.release()
    w.signals.release()
    w.wake_on_delete = 0


# ------------------------------------------------------------------------------------------------------------- signals

cdef Signal* first_signal(BlockedRequests* w) noexcept nogil:
    """Return the first signal that is not SIGNAL_DONE. A non-empty `signals` array always has such a signal."""
    cdef size_t low = 0, high = w.signals.size - 1, middle
    while low < high:
        middle = (low + high) // 2
        if w.signals.data[middle].last_visited_ticket == SIGNAL_DONE:
            low = middle + 1
        else:
            high = middle
    return &w.signals.data[low]


cdef void blocked_signal(BlockedRequests* w, uint64_t digest) noexcept nogil:
    cdef Signal fresh
    cdef size_t i = position_of_key(w, digest, 0)
    if i == w.keys.size or w.keys.data[i].digest != digest:
        return
    for i in range(w.signals.size - min(w.signals.size, <size_t>RECENT_SIGNALS), w.signals.size):
        if w.signals.data[i].digest == digest and w.signals.data[i].last_visited_ticket != SIGNAL_DONE:
            w.signals.data[i].last_visited_ticket = 0
            return
    fresh.digest = digest
    fresh.last_visited_ticket = 0
    w.signals.push(fresh)


cdef void blocked_signal_key(BlockedRequests* w, uint32_t database, Key key) noexcept nogil:
    blocked_signal(w, digest_bytes(key.bytes, key.size, database))


cdef void blocked_signal_database(BlockedRequests* w, uint32_t database) noexcept nogil:
    """Reports that any key of a database may have changed."""
    cdef size_t i
    for i in range(w.keys.size):
        if w.keys.data[i].waiter.database == database and (i == 0 or w.keys.data[i - 1].digest != w.keys.data[i].digest):
            blocked_signal(w, w.keys.data[i].digest)


cdef const WaitedKey* blocked_next_signalled(BlockedRequests* w) noexcept nogil:
    cdef Signal* first
    cdef size_t at
    while w.signals.size:
        first = first_signal(w)
        at = position_of_key(w, first.digest, first.last_visited_ticket + 1)
        if at < w.keys.size and w.keys.data[at].digest == first.digest:
            return &w.keys.data[at]
        blocked_drop_signal(w)
    return NULL


cdef uint64_t begin_retry(BlockedRequests* w, size_t at, bint timed_out) noexcept nogil:
    free(w.retrying)
    w.retrying = remove_waiter(w, at)
    w.timed_out = timed_out
    return w.retrying.ticket


cdef uint64_t blocked_retry(BlockedRequests* w, const WaitedKey* key) noexcept nogil:
    first_signal(w).last_visited_ticket = key.ticket
    return begin_retry(w, position_of_ticket(w, key.ticket), False)


cdef void blocked_skip(BlockedRequests* w, const WaitedKey* key) noexcept nogil:
    first_signal(w).last_visited_ticket = key.ticket


cdef void blocked_drop_signal(BlockedRequests* w) noexcept nogil:
    first_signal(w).last_visited_ticket = SIGNAL_DONE
    if w.signals.data[w.signals.size - 1].last_visited_ticket == SIGNAL_DONE:
        w.signals.clear()


cdef uint64_t blocked_retry_timed_out(BlockedRequests* w, int64_t now_ms) noexcept nogil:
    cdef int64_t earliest_ms = INT64_MAX
    cdef size_t i
    if w.waiters.size == 0 or w.earliest_deadline_ms > now_ms:
        return 0
    for i in range(w.waiters.size):
        if w.waiters.data[i].deadline_ms <= now_ms:
            return begin_retry(w, i, True)
        earliest_ms = min(earliest_ms, w.waiters.data[i].deadline_ms)
    w.earliest_deadline_ms = earliest_ms
    return 0


cdef const Waiter* blocked_find_retrying(const BlockedRequests* w, uint64_t ticket) noexcept nogil:
    return w.retrying if w.retrying != NULL and w.retrying.ticket == ticket else NULL
