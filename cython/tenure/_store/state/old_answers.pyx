"""Drops the contents of stored answers, for one session or in a sweep over all sessions."""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy, memset

from tenure._store.tree.compiled cimport (
    BY_KEY, INTERNAL_DATABASE, Cursor, Item, Key, cursor_item, cursor_next, cursor_seek, item_key, keys_equal,
)

cdef enum:
    IDLE_TIMEOUT_MS = 600_000
    # The idle time after which a nearly full store drops a session's answers. It is still longer than a client takes to
    # retry a request after a failover.
    IDLE_TIMEOUT_WHEN_FULL_MS = 10_000
    # an answer up to this size takes less memory than its session's record, and is not dropped
    SMALL_ANSWER_BYTES = 64
    SESSIONS_PER_STEP = 200         # sessions visited per sweep step
    SESSION_PREFIX_BYTES = 4

cdef const char* SESSION_PREFIX = b"once"


cdef inline const Item* find_session(const Store* s, Key session) noexcept nogil:
    return key_find(s.versions.base, &s.versions.head, INTERNAL_DATABASE, session)


cdef void drop_large_answers(Store* s, Key session) noexcept nogil:
    cdef const Item* item = find_session(s, session)
    cdef char number[8]
    cdef char below[8]
    cdef Key name, value
    cdef Element one
    cdef ElementWalk w
    if item == NULL:
        return
    name.bytes, name.size = number, sizeof(number)
    value.bytes, value.size = below, sizeof(below)
    walk_first(&w, s.versions.base, item)
    while walk_element(&w, &one):
        if one.value.size > SMALL_ANSWER_BYTES + sizeof(below):
            memcpy(number, one.key.bytes, sizeof(number))
            memcpy(below, one.value.bytes + one.value.size - sizeof(below), sizeof(below))
            if not put_element(&s.head, INTERNAL_DATABASE, session, TYPE_HASH, name, value):
                return
            # `put_element` has invalidated the iterator, so seek again
            walk_seek(&w, s.versions.base, find_session(s, session), name)
        walk_next(&w)


cdef bint is_answer_sweep_due(const Store* s) noexcept nogil:
    cdef int64_t idle_ms = s.head.now_ms - s.sweep.version_recorded_ms
    cdef uint64_t nearly_full_bytes = s.max_bytes - s.max_bytes // 4, used = s.space.used_bytes
    if idle_ms < <int64_t>IDLE_TIMEOUT_WHEN_FULL_MS:
        return False
    return idle_ms >= <int64_t>IDLE_TIMEOUT_MS or (
        used > nearly_full_bytes
        and used - min(evictable_bytes(s.versions.base, &s.versions.head, s.eviction), used) > nearly_full_bytes)


cdef void schedule_next_sweep(Store* s) noexcept nogil:
    """Start the wait for the next sweep, by recording the current time and version.

    That sweep treats a session as idle if it has not changed since this version.
    """
    memset(&s.sweep, 0, sizeof(SessionSweep))
    s.sweep.version = s.versions.head.version
    s.sweep.version_recorded_ms = s.head.now_ms
    memcpy(s.sweep.session, SESSION_PREFIX, SESSION_PREFIX_BYTES)


cdef bint sweep_answers(Store* s) noexcept nogil:
    cdef const Item* item
    cdef Key session_key, found
    cdef Cursor c
    if s.sweep.version_recorded_ms == 0:
        schedule_next_sweep(s)
    if not is_answer_sweep_due(s):
        return False
    session_key.bytes, session_key.size = s.sweep.session, sizeof(s.sweep.session)
    for _ in range(SESSIONS_PER_STEP):
        cursor_seek(&c, s.versions.base, s.versions.head.databases[<uint32_t>INTERNAL_DATABASE].keys, session_key)
        item = cursor_item(&c)
        if s.sweep.has_begun and item != NULL and keys_equal(item_key(item, BY_KEY), session_key):
            cursor_next(&c)
            item = cursor_item(&c)
        if item != NULL:
            found = item_key(item, BY_KEY)
        if item == NULL or found.size != session_key.size or memcmp(found.bytes, SESSION_PREFIX, SESSION_PREFIX_BYTES) != 0:
            schedule_next_sweep(s)
            return False
        memcpy(s.sweep.session, found.bytes, found.size)
        s.sweep.has_begun = True
        if item.birth <= s.sweep.version:
            drop_large_answers(s, session_key)
    return True
