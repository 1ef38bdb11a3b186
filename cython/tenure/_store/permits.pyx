"""Decides whether a semaphore has a permit for a request. `locks.pyx` grants, renews and releases it like any lock.

    queue      the name of a semaphore's queue: a zero byte, "semaphore:", the semaphore's name, and a zero byte
    permit     a lock whose name continues that with the size in digits, a colon and a random number
    request    a LOCK_ACQUIRE whose value (locks.pxd) is the semaphore's size, as a number

The requests of one semaphore wait in its queue, in order of arrival. The first is granted as soon as fewer permits are held
than its own size says. So the queue is signalled whenever a permit is freed, and whenever a request leaves the queue.
"""

from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memcmp, memcpy

from tenure._store.state.compiled cimport (
    BlockedRequests, Store, WaitedKey, Waiter, blocked_find_retrying, blocked_first_for_key, blocked_signal_key, expiry_of,
    store_find_key,
)
from tenure._store.state.lock_queues cimport belongs_to_semaphore, queue_of
from tenure._store.tree.compiled cimport (
    BY_KEY, INTERNAL_DATABASE, Cursor, Key, Reader, cursor_item, cursor_next, cursor_seek, decode_varint, item_key,
    make_reader,
)

cdef enum:
    MAX_PERMITS = 1000          # bounds the time that counting takes
    MAX_PERMIT_KEY_BYTES = 1028


cdef uint64_t decode_semaphore_size(Key value) noexcept nogil:
    """Return the size that a request's value holds; 0 if it is malformed."""
    cdef Reader r = make_reader(value.bytes, value.size)
    cdef uint64_t size = decode_varint(&r)
    return 0 if r.failed or r.at != r.end or size > MAX_PERMITS else size


cdef bint has_earlier_waiter(const BlockedRequests* w, Key queue, uint64_t waiter_id) noexcept nogil:
    """Whether another request is ahead in the queue. A request that cannot wait has the waiter id 0, and comes last."""
    cdef const Waiter* first = blocked_first_for_key(w, INTERNAL_DATABASE, queue)
    return first != NULL and (first.waiter_id < waiter_id or waiter_id == 0)


cdef inline bint is_behind_in_semaphore(const BlockedRequests* w, const WaitedKey* one) noexcept nogil:
    """Whether a woken request is not the first in a semaphore's queue, so that neither it nor a later one can be granted."""
    return (
        one.waiter.database == INTERNAL_DATABASE and one.key_index == 0 and belongs_to_semaphore(one.waiter.keys[0])
        and has_earlier_waiter(w, one.waiter.keys[0], one.waiter.waiter_id))


cdef bint has_free_permit(Store* s, Key queue, uint64_t size, bint* fits) noexcept nogil:
    """Whether fewer than `size` permits are held. Removes expired permits."""
    cdef char expired[MAX_PERMIT_KEY_BYTES]
    cdef Cursor at
    cdef Key key
    cursor_seek(&at, s.versions.base, s.versions.head.databases[<uint32_t>INTERNAL_DATABASE].keys, queue)
    while size and cursor_item(&at) != NULL:
        key = item_key(cursor_item(&at), BY_KEY)
        if key.size < queue.size or memcmp(key.bytes, queue.bytes, queue.size) != 0:
            break
        if queue_of(key).size != queue.size:        # the permit of a semaphore with a longer name
            cursor_next(&at)
        elif 0 < expiry_of(cursor_item(&at)) <= s.head.now_ms and key.size <= sizeof(expired):
            memcpy(expired, key.bytes, key.size)    # the removal frees the item, and invalidates the cursor
            key.bytes = expired
            if store_find_key(s, INTERNAL_DATABASE, key, fits) != NULL or not fits[0]:
                return False
            cursor_seek(&at, s.versions.base, s.versions.head.databases[<uint32_t>INTERNAL_DATABASE].keys, key)
        else:
            size -= 1
            cursor_next(&at)
    return size != 0


cdef bint must_wait_in_semaphore(Store* s, uint64_t waiter_id, Key key, uint64_t size, bint* fits) noexcept nogil:
    """Whether a LOCK_ACQUIRE for the free lock `key` has to wait. `size` is 0 unless the request is for a permit."""
    return size != 0 and (
        has_earlier_waiter(&s.head.blocked, queue_of(key), waiter_id) or not has_free_permit(s, queue_of(key), size, fits))


cdef void pass_turn_in_semaphore(Store* s, uint64_t waiter_id, Key queue) noexcept nogil:
    """If the request has just left a semaphore's queue, wake the next one, which may have a larger size."""
    if belongs_to_semaphore(queue) and blocked_find_retrying(&s.head.blocked, waiter_id) != NULL:
        blocked_signal_key(&s.head.blocked, INTERNAL_DATABASE, queue)
