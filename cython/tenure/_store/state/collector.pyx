"""Chooses the expired keys and fields to remove in each step (one bounded batch)."""

from libc.stdint cimport INT64_MAX, uint64_t

from tenure._store.state.state_size cimport head_bytes
from tenure._store.tree.compiled cimport BY_KEY, DATABASE_COUNT, KEYSPACE_COUNT, Item, item_key, tree_select

cdef enum:
    MAX_STEP_REMOVALS = 200
    MAX_STEP_BYTES = 256 << 10
    # The maximum number of removal steps in one call of `collect_to_free_memory` after a small write. That many steps take
    # about a millisecond.
    BASE_COLLECT_STEPS = 4
    MAX_COLLECT_STEPS = 48
    # `collect_to_free_memory` may take one more step per this many bytes of the preceding write, since a large write may need
    # the memory of many small keys.
    WRITE_BYTES_PER_STEP = 4096
    REMOVAL_BYTES = 48           # the logged size of a removal or an event, without its key and field
    # A removal's log entry may exceed `Head.max_value_size` by at most this many bytes, to fit a long key and field.
    NAME_ALLOWANCE_BYTES = 60 << 10

cdef enum RemovalResult:
    REMOVAL_DONE
    REMOVAL_POSTPONED           # the log entry or the step is full; the removal waits for the next step
    # out of memory, or the setting `max_unit_bytes` was lowered so far that the key and field do not fit into a log entry,
    # or the key is claimed
    REMOVAL_FAILED


cdef inline const Item* expiring_item_at(const Store* s, uint32_t keyspace, uint64_t rank) noexcept nogil:
    cdef uint32_t tree = s.versions.head.databases[keyspace].expiries
    return tree_select(s.versions.base, tree, rank) if tree else NULL


cdef inline const Item* expired_item_at(const Store* s, uint32_t keyspace, uint64_t rank) noexcept nogil:
    cdef const Item* item = expiring_item_at(s, keyspace, rank)
    return item if item != NULL and is_expired(item, s.head.now_ms) else NULL


cdef inline uint64_t events_bytes(const Store* s, Key key) noexcept nogil:
    return 4 * (<uint64_t>key.size + REMOVAL_BYTES) if s.head.event_flags else 0


cdef inline bint fits_step(const Store* s, uint64_t bytes, uint64_t max_entry_bytes) noexcept nogil:
    return store_entry_bytes(s) + bytes <= min(max_entry_bytes, s.head.max_value_size)


cdef RemovalResult check_removal_size(const Store* s, Key key, uint64_t field_size, uint64_t max_entry_bytes) noexcept nogil:
    """Check whether the removal of a key or field fits into the log entry that is being written.

    Returns REMOVAL_DONE if the caller may go ahead. A removal that alone exceeds `max_entry_bytes` is allowed only into an
    empty entry.
    """
    cdef uint64_t bytes = key.size + field_size + REMOVAL_BYTES
    if bytes > s.head.max_value_size + min(s.head.max_value_size // 2, <uint64_t>NAME_ALLOWANCE_BYTES):
        return REMOVAL_FAILED
    return (
        REMOVAL_DONE if store_entry_bytes(s) == 0 or fits_step(s, bytes + events_bytes(s, key), max_entry_bytes)
        else REMOVAL_POSTPONED)


cdef RemovalResult remove_key(Store* s, uint32_t database, Key key, uint64_t max_entry_bytes) noexcept nogil:
    if is_claimed(s.versions.base, &s.versions.head, database, key):
        return REMOVAL_FAILED
    cdef RemovalResult result = check_removal_size(s, key, 0, max_entry_bytes)
    return REMOVAL_FAILED if result == REMOVAL_DONE and not store_expire(s, database, key) else result


cdef uint64_t count_removable_fields(
        const Store* s, Key key, ElementWalk* w, uint64_t limit, uint64_t max_entry_bytes) noexcept nogil:
    """Return how many fields can be removed before the log entry is full: at least one, and at most `limit`.

    The count starts at the position of the iterator `w`.
    """
    cdef uint64_t count, bytes = key.size + events_bytes(s, key)
    cdef Element member
    for count in range(limit):
        walk_element(w, &member)
        bytes += <uint64_t>member.key.size + REMOVAL_BYTES + (0 if s.head.max_effect_kind >= EFFECT_REMOVE_MORE else key.size)
        if count and not fits_step(s, bytes, max_entry_bytes):
            return count
        walk_next(w)
    return limit


cdef RemovalResult remove_fields(
        Store* s, uint32_t database, const Item* ends, uint64_t limit, uint64_t max_entry_bytes,
        uint64_t* steps) noexcept nogil:
    cdef const char* base = s.versions.base
    cdef Key key = item_key(ends, BY_KEY)
    cdef uint64_t count = expired_fields_count(base, ends, s.head.now_ms)
    cdef bint is_whole = count == elements_count(base, key_find(base, &s.versions.head, database, key))
    cdef Element first
    cdef ElementWalk w
    if is_claimed(base, &s.versions.head, database, key):
        return REMOVAL_FAILED
    walk_first(&w, base, ends)
    walk_element(&w, &first)
    cdef RemovalResult result = check_removal_size(s, key, 0 if is_whole else first.key.size, max_entry_bytes)
    if result != REMOVAL_DONE:
        return result
    if not is_whole:
        count = steps[0] = count_removable_fields(s, key, &w, min(count, limit), max_entry_bytes)
    return REMOVAL_DONE if store_expire_fields(s, database, key, count) else REMOVAL_FAILED


cdef bint collect_keyspace(Store* s, uint32_t keyspace, uint64_t share, uint64_t max_entry_bytes) noexcept nogil:
    """Remove up to `share` expired keys or fields of one keyspace. Returns True if another step would remove more."""
    cdef uint64_t skipped = 0, steps
    cdef const Item* item = expired_item_at(s, keyspace, 0)
    cdef RemovalResult result
    while item != NULL and skipped < MAX_STEP_REMOVALS:
        steps = 1
        if share == 0:
            result = REMOVAL_POSTPONED
        elif keyspace < DATABASE_COUNT:
            result = remove_key(s, keyspace, item_key(item, BY_KEY), max_entry_bytes)
        else:
            result = remove_fields(s, keyspace - DATABASE_COUNT, item, share, max_entry_bytes, &steps)
        if result == REMOVAL_POSTPONED:
            return True
        if result == REMOVAL_DONE:
            share -= steps
        else:
            skipped += 1
        item = expired_item_at(s, keyspace, skipped)
    return False


cdef bint collect_step(Store* s, uint64_t max_entry_bytes) noexcept nogil:
    cdef uint32_t due[KEYSPACE_COUNT]
    cdef uint32_t count = 0, i
    cdef bint more = False
    for i in range(<uint32_t>KEYSPACE_COUNT):
        due[count] = (s.next_collect_keyspace + i) % KEYSPACE_COUNT
        count += expired_item_at(s, due[count], 0) != NULL
    for i in range(count):
        more = collect_keyspace(s, due[i], MAX_STEP_REMOVALS // count, max_entry_bytes) or more
    # Rotate the starting keyspace: long keys in the first keyspace may have filled the entry, and would starve the other
    # keyspaces.
    s.next_collect_keyspace = due[0] + 1 if more else 0
    return more


cdef bint collect_expired(Store* s) noexcept nogil:
    return collect_step(s, MAX_STEP_BYTES)


cdef bint collect_to_free_memory(Store* s, uint64_t goal_bytes, uint64_t written) noexcept nogil:
    """Removes expired keys and fields, in steps, until the head takes at most `goal_bytes` of memory. The number of
    steps is small, and grows with `written`, the size of the preceding write. Returns True if the goal was not met and
    further steps would remove more.
    """
    cdef uint64_t max_entry_bytes = store_entry_bytes(s) + MAX_STEP_BYTES, _step
    for _step in range(min(BASE_COLLECT_STEPS + written // WRITE_BYTES_PER_STEP, <uint64_t>MAX_COLLECT_STEPS)):
        if not collect_step(s, max_entry_bytes) or head_bytes(s.versions) <= goal_bytes:
            return False
    return True


cdef void collect_expired_fields(Store* s, uint32_t database, Key key) noexcept nogil:
    cdef const Item* ends = field_expiries_find(s.versions.base, &s.versions.head, database, key)
    cdef uint64_t steps
    if ends != NULL and is_expired(ends, s.head.now_ms):
        remove_fields(s, database, ends, MAX_STEP_REMOVALS, MAX_STEP_BYTES, &steps)


cdef int64_t first_expiry_ms(const Store* s) noexcept nogil:
    cdef int64_t first_ms = INT64_MAX
    cdef uint32_t keyspace
    cdef const Item* item
    for keyspace in range(<uint32_t>KEYSPACE_COUNT):
        item = expiring_item_at(s, keyspace, 0)
        if item != NULL:
            first_ms = min(first_ms, expiry_of(item))
    return first_ms
