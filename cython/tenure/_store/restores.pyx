"""Announces a restore or a recovery to the holders of locks, and pauses grants until they have had time to notice.

The restored state may lack a lock whose holder is still working. So the first leader after the jump (state/jumps.pxd) takes two
internal locks, before it evaluates any request. Clients read them with TENURE.HOLDERS, like any other lock.

    a zero byte and "restored"     lasts until the next restore replaces it. Its token exceeds every earlier token, and is
                                   below every later one, so a holder can tell whether it was granted its lock before
    a zero byte and "restored:pause"     expires after RESTORE_PAUSE_MS. While it exists, no free lock is granted (locks.pyx)

Both are ordinary keys. So the pause continues across elections and restarts, and every release can apply the entry.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memcmp

from tenure._core.literals cimport starts_with_literal
from tenure._store.state.compiled cimport Store, key_find, put_string, store_begin_write, store_undo, value_bytes
from tenure._store.tree.compiled cimport INTERNAL_DATABASE, Item, Key, Savepoint, byteswap64, zero_prefixed_key

cdef enum:
    RESTORE_PAUSE_MS = 12_000   # outlasts a lock with the default TTL, even if its holder cannot reach the group

cdef int64_t RESTORE_NOTICE_MS = 100 * 365 * 86_400_000     # listings omit a lock that has no expiry
cdef Key RESTORE_JUMP_KEY = zero_prefixed_key(b"\0restored")
cdef Key RESTORE_NOTICE_KEY = Key(b"lock\0restored", len(b"lock\0restored"))
cdef Key RESTORE_PAUSE_KEY = Key(b"lock\0restored:pause", len(b"lock\0restored:pause"))


cdef bint is_just_restored(const Store* s) noexcept nogil:
    """Whether the last write was the jump of a restore or a recovery."""
    cdef uint64_t version = byteswap64(s.versions.head.version)
    cdef const Item* item = key_find(s.versions.base, &s.versions.head, INTERNAL_DATABASE, RESTORE_JUMP_KEY)
    if item == NULL:
        return False
    cdef Key jumped_to = value_bytes(s.versions.base, item)
    return jumped_to.size == sizeof(version) and memcmp(jumped_to.bytes, &version, sizeof(version)) == 0


cdef void announce_restore(Store* s, int64_t now_ms) noexcept nogil:
    """Take the two locks if that is due. After a failure, it is still due."""
    cdef uint64_t[2] token_and_holder = [s.versions.head.version + 1, 0]
    cdef Key value = Key(<const char*>token_and_holder, <uint32_t>sizeof(token_and_holder))
    cdef Savepoint before
    if not is_just_restored(s):
        return
    store_begin_write(s, now_ms, &before)
    if not (put_string(&s.head, INTERNAL_DATABASE, RESTORE_NOTICE_KEY, s.head.now_ms + RESTORE_NOTICE_MS, value)
            and put_string(&s.head, INTERNAL_DATABASE, RESTORE_PAUSE_KEY, s.head.now_ms + RESTORE_PAUSE_MS, value)):
        store_undo(s, &before)


cdef bint is_notice(Key name) noexcept nogil:
    """Whether a lock only publishes its name and note (`_api/holders.py`). It protects nothing, so the pause spares it."""
    return name.size != 0 and name.bytes[0] == 0 and not (
        starts_with_literal(name.bytes + 1, name.size - 1, b"role:")
        or starts_with_literal(name.bytes + 1, name.size - 1, b"semaphore:")
        or starts_with_literal(name.bytes + 1, name.size - 1, b"key:"))
