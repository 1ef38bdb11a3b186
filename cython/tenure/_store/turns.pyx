"""Turns: short locks that hold back writes to the keys that a conflicting transaction has read.

A *turn* is an ordinary lock (locks.pxd), whose name is a zero byte, "turn:" and eight more bytes. Its note is the *cover*:

    cover      database u8, count u32, then count + 1 offsets u32 into the cover, then the bounds, then its kind u8

Bound i lies between offsets i and i + 1. The bounds ascend, and alternately begin and end a range, so a key is covered if an
odd number of bounds are at or below it. Kind 1 is an *ordinary* turn, which only commits that have read something obey. Kind 0
is an *exclusive* turn, which all writes obey. Release c2fd04af writes only 0, and ignores the kind.

held_writes.pyx looks for turns only while `BlockedRequests.may_hold` is set. That flag ends with the leadership.
"""

from libc.stdint cimport int64_t, uint32_t
from libc.string cimport memcmp, memset

from tenure._core.literals cimport starts_with_literal
from tenure._core.vec cimport Vec
from tenure._store.state.compiled cimport Store, put_string
from tenure._store.tree.compiled cimport BY_KEY, INTERNAL_DATABASE, Cursor, Item, Key, cursor_item, cursor_seek, item_key

cdef enum:
    MAX_COVER_BYTES = 1 << 20
    TURN_NAME_BYTES = 14
    KIND_EXCLUSIVE = 0

cdef Key TURN_KEY_PREFIX = Key(b"lock\0turn:", len(b"lock\0turn:"))


cdef inline bint is_turn_name(Key name) noexcept nogil:
    return name.size == TURN_NAME_BYTES and name.bytes[0] == 0 and starts_with_literal(name.bytes + 1, name.size - 1, b"turn:")


cdef inline bint is_turn_key(Key key) noexcept nogil:
    return key.size >= TURN_KEY_PREFIX.size and memcmp(key.bytes, TURN_KEY_PREFIX.bytes, TURN_KEY_PREFIX.size) == 0


cdef inline const Item* turn_at(Cursor* at) noexcept nogil:
    cdef const Item* item = cursor_item(at)
    if item != NULL and not is_turn_key(item_key(item, BY_KEY)):
        return NULL
    return item


cdef const Item* first_turn(const Store* s, Cursor* at) noexcept nogil:
    cursor_seek(at, s.versions.base, s.versions.head.databases[<uint32_t>INTERNAL_DATABASE].keys, TURN_KEY_PREFIX)
    return turn_at(at)


cdef void mark_inherited_turns(Store* s) noexcept nogil:
    """Call when evaluation begins, since an earlier leader may have granted turns."""
    cdef Cursor at
    if first_turn(s, &at) != NULL:
        s.head.blocked.may_hold = True


cdef bint put_turn(Store* s, Key key, Key held, int64_t expiry_ms, Key cover) noexcept nogil:
    """Store a turn that was just granted, in the format of any other lock. `held` has its token and its holder."""
    cdef Vec[char] value
    memset(&value, 0, sizeof(value))
    cdef bint fits = (
        value.append(held.bytes, held.size) and value.append(&s.head.now_ms, 8) and value.append(cover.bytes, cover.size)
        and put_string(&s.head, INTERNAL_DATABASE, key, expiry_ms, Key(value.data, <uint32_t>value.size)))
    value.release()
    s.head.blocked.may_hold = True
    return fits
