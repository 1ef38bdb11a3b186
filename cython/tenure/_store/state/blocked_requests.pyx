"""Keeps blocked requests in order of waiter id, of key and of deadline, and finds those that a write wakes."""

from libc.stdint cimport INT64_MAX, UINT64_MAX, int64_t, uint32_t, uint64_t
from libc.stdlib cimport free, malloc
from libc.string cimport memcmp

from tenure._core.treap cimport Treap, TreapNode, treap_find, treap_first, treap_insert, treap_next, treap_remove, treap_seek
from tenure._core.vec cimport Vec
from tenure._store.tree.compiled cimport digest_bytes

cdef enum:
    # `blocked_signal` searches this many of the latest signals for the same key, before it adds a new one. A missed
    # duplicate only costs a retry.
    RECENT_SIGNALS = 32

# A special value of `Signal.last_visited_waiter_id`: the key has no waiter left to retry. Such signals precede all others in
# `BlockedRequests.signals`.
cdef uint64_t SIGNAL_DONE = UINT64_MAX


cdef inline Waiter* waiter_at(const TreapNode* node) noexcept nogil:
    return (<const WaitedKey*>node).waiter if node != NULL else NULL


cdef void link_waiter(Treap* tree, WaitedKey* entry, Waiter* waiter, uint64_t major, uint32_t key_index) noexcept nogil:
    entry.waiter, entry.key_index = waiter, key_index
    treap_insert(tree, &entry.node, major, waiter.waiter_id)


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
    waiter = <Waiter*>malloc(sizeof(Waiter) + count * (sizeof(WaitedKey) + sizeof(Key)) + size)
    if waiter == NULL:
        return NULL
    waiter.alias = waiter.lane = 0
    waiter.is_held = False
    waiter.by_key = <WaitedKey*>(waiter + 1)
    waiter.keys = <Key*>(waiter.by_key + count)
    waiter.key_count = count
    out.borrow(<char*>(waiter.keys + count), size)
    for i in range(count):
        waiter.keys[i] = append_key_copy(&out, keys[i])
    waiter.note = append_key_copy(&out, note)
    if out.failed:
        free(waiter)
        return NULL
    return waiter


cdef Waiter* blocked_add(
        BlockedRequests* w, uint64_t waiter_id, int64_t until_ms, bint wake_on_delete, uint32_t database, const Key* keys,
        uint32_t count, Key note) noexcept nogil:
    cdef Waiter* waiter = waiter_new(keys, count, note)
    cdef uint32_t i
    if waiter == NULL:
        return NULL
    waiter.waiter_id = waiter_id
    waiter.deadline_ms = until_ms
    waiter.wake_on_delete = wake_on_delete
    waiter.database = database
    for i in range(count):
        link_waiter(&w.keys, &waiter.by_key[i], waiter, digest_bytes(keys[i].bytes, keys[i].size, database), i)
    link_waiter(&w.waiters, &waiter.by_waiter_id, waiter, waiter_id, 0)
    link_waiter(&w.deadlines, &waiter.by_deadline, waiter, <uint64_t>max(until_ms, <int64_t>0), 0)
    w.wake_on_delete += wake_on_delete
    return waiter


cdef void blocked_hold(BlockedRequests* w, Waiter* waiter, uint64_t lane) noexcept nogil:
    waiter.is_held = w.may_hold = True
    w.held_count += 1
    if lane:
        waiter.lane = lane
        link_waiter(&w.keys, &waiter.by_lane, waiter, lane, LANE_KEY_INDEX)


cdef void blocked_set_alias(BlockedRequests* w, uint64_t waiter_id, uint64_t alias) noexcept nogil:
    cdef Waiter* waiter = waiter_at(treap_find(&w.waiters, waiter_id, 0))
    if waiter != NULL and waiter.alias == 0:
        waiter.alias = alias
        link_waiter(&w.keys, &waiter.by_alias, waiter, alias, ALIAS_KEY_INDEX)


cdef Waiter* remove_waiter(BlockedRequests* w, Waiter* waiter) noexcept nogil:
    """Remove a waiter from the table, and return it."""
    cdef uint32_t i
    for i in range(waiter.key_count):
        treap_remove(&w.keys, &waiter.by_key[i].node)
    if waiter.alias:
        treap_remove(&w.keys, &waiter.by_alias.node)
    if waiter.lane:
        treap_remove(&w.keys, &waiter.by_lane.node)
        blocked_signal(w, waiter.lane)
    treap_remove(&w.waiters, &waiter.by_waiter_id.node)
    treap_remove(&w.deadlines, &waiter.by_deadline.node)
    w.held_count -= waiter.is_held
    w.wake_on_delete -= waiter.wake_on_delete
    return waiter


cdef void blocked_remove(BlockedRequests* w, uint64_t waiter_id) noexcept nogil:
    cdef Waiter* waiter = waiter_at(treap_find(&w.waiters, waiter_id, 0))
    if waiter != NULL:
        free(remove_waiter(w, waiter))


cdef void mark_as_timed_out(BlockedRequests* w, Waiter* waiter) noexcept nogil:
    treap_remove(&w.deadlines, &waiter.by_deadline.node)
    treap_insert(&w.deadlines, &waiter.by_deadline.node, 0, waiter.waiter_id)


cdef void blocked_withdraw(BlockedRequests* w, uint32_t database, Key key, Key note) noexcept nogil:
    cdef uint64_t digest = digest_bytes(key.bytes, key.size, database)
    cdef Waiter* waiter = waiter_at(treap_find(&w.keys, digest, 0))
    while waiter != NULL:
        if waiter.note.size == note.size and memcmp(waiter.note.bytes, note.bytes, note.size) == 0:
            waiter.deadline_ms = WITHDRAWN_DEADLINE
            mark_as_timed_out(w, waiter)
        waiter = waiter_at(treap_find(&w.keys, digest, waiter.waiter_id + 1))


cdef void blocked_clear(BlockedRequests* w) noexcept nogil:
    """Drops all waiters and frees all memory."""
    while w.waiters.root != NULL:
        free(remove_waiter(w, waiter_at(w.waiters.root)))
    free(w.retrying)
    w.retrying = NULL
    w.signals.release()
    w.may_hold = False


cdef const Waiter* blocked_first_for_key(const BlockedRequests* w, uint32_t database, Key key) noexcept nogil:
    return waiter_at(treap_find(&w.keys, digest_bytes(key.bytes, key.size, database), 0))


cdef const Waiter* blocked_first_in_lane(const BlockedRequests* w, uint64_t lane) noexcept nogil:
    return waiter_at(treap_find(&w.keys, lane, 0))


cdef const Waiter* blocked_next_in_lane(const BlockedRequests* w, const Waiter* waiter) noexcept nogil:
    return waiter_at(treap_find(&w.keys, waiter.lane, waiter.waiter_id + 1))


cdef int64_t blocked_earliest_deadline_ms(const BlockedRequests* w) noexcept nogil:
    cdef const Waiter* first = waiter_at(treap_first(&w.deadlines))
    return first.deadline_ms if first != NULL else INT64_MAX


# ------------------------------------------------------------------------------------------------------------- signals

cdef Signal* first_signal(BlockedRequests* w) noexcept nogil:
    """Return the first signal that is not SIGNAL_DONE. A non-empty `signals` array always has such a signal."""
    cdef size_t low = 0, high = w.signals.size - 1, middle
    while low < high:
        middle = (low + high) // 2
        if w.signals.data[middle].last_visited_waiter_id == SIGNAL_DONE:
            low = middle + 1
        else:
            high = middle
    return &w.signals.data[low]


cdef void blocked_signal(BlockedRequests* w, uint64_t digest) noexcept nogil:
    cdef Signal fresh
    cdef size_t i
    if treap_find(&w.keys, digest, 0) == NULL:
        return
    for i in range(w.signals.size - min(w.signals.size, <size_t>RECENT_SIGNALS), w.signals.size):
        if w.signals.data[i].digest == digest and w.signals.data[i].last_visited_waiter_id != SIGNAL_DONE:
            w.signals.data[i].last_visited_waiter_id = 0
            return
    fresh.digest = digest
    fresh.last_visited_waiter_id = 0
    w.signals.push(fresh)


cdef void blocked_signal_key(BlockedRequests* w, uint32_t database, Key key) noexcept nogil:
    blocked_signal(w, digest_bytes(key.bytes, key.size, database))


cdef void blocked_signal_database(BlockedRequests* w, uint32_t database) noexcept nogil:
    """Reports that any key of a database may have changed."""
    cdef const TreapNode* node = treap_first(&w.keys)
    cdef uint64_t signalled = 0
    while node != NULL:
        if waiter_at(node).database == database and node.major != signalled:
            signalled = node.major
            blocked_signal(w, signalled)
        node = treap_next(&w.keys, node)


cdef const WaitedKey* blocked_next_signalled(BlockedRequests* w) noexcept nogil:
    cdef const Signal* signal
    cdef const WaitedKey* one
    while w.signals.size:
        signal = first_signal(w)
        one = <const WaitedKey*>treap_find(&w.keys, signal.digest, signal.last_visited_waiter_id + 1)
        if one != NULL and (one.key_index != LANE_KEY_INDEX or (
                one.waiter.key_count == 0 and one.waiter == blocked_first_in_lane(w, signal.digest))):
            return one
        blocked_drop_signal(w)
    return NULL


cdef uint64_t begin_retry(BlockedRequests* w, Waiter* waiter, bint timed_out) noexcept nogil:
    free(w.retrying)
    w.retrying = remove_waiter(w, waiter)
    w.timed_out = timed_out
    return waiter.waiter_id


cdef uint64_t blocked_retry(BlockedRequests* w, const WaitedKey* key) noexcept nogil:
    blocked_skip(w, key)
    return begin_retry(w, key.waiter, False)


cdef void blocked_skip(BlockedRequests* w, const WaitedKey* key) noexcept nogil:
    first_signal(w).last_visited_waiter_id = key.waiter.waiter_id


cdef void blocked_drop_signal(BlockedRequests* w) noexcept nogil:
    first_signal(w).last_visited_waiter_id = SIGNAL_DONE
    if w.signals.data[w.signals.size - 1].last_visited_waiter_id == SIGNAL_DONE:
        w.signals.clear()


cdef uint64_t blocked_retry_timed_out(BlockedRequests* w, int64_t now_ms) noexcept nogil:
    cdef Waiter* waiter
    while True:
        waiter = waiter_at(treap_seek(&w.deadlines, 1, 0, NULL))
        if waiter == NULL or waiter.deadline_ms > now_ms:
            break
        mark_as_timed_out(w, waiter)
    waiter = waiter_at(treap_find(&w.deadlines, 0, 0))
    return begin_retry(w, waiter, True) if waiter != NULL else 0


cdef const Waiter* blocked_find_retrying(const BlockedRequests* w, uint64_t waiter_id) noexcept nogil:
    return w.retrying if w.retrying != NULL and w.retrying.waiter_id == waiter_id else NULL
