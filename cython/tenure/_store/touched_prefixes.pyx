"""Decides whether an effect concerns the keys under a prefix, for the leases of `read_mostly`."""

from libc.string cimport memcmp

from tenure._store.state.compiled cimport (
    ALL_DATABASES, EFFECT_ATOMIC_WRITE, EFFECT_COPY, EFFECT_DATE, EFFECT_FLUSH, EFFECT_JUMP, EFFECT_MESSAGE, EFFECT_MOVE,
    EFFECT_SWAP, EFFECT_TIME, Change,
)
from tenure._store.tree.compiled cimport Key


cdef inline bint begins_with(Key key, Key prefix) noexcept nogil:
    return key.size >= prefix.size and memcmp(key.bytes, prefix.bytes, prefix.size) == 0


cdef bint may_touch_prefix(const Change* c, Key prefix) noexcept nogil:
    """Whether an effect may change a key of database 0 that begins with `prefix`."""
    if c.kind in (EFFECT_ATOMIC_WRITE, EFFECT_TIME, EFFECT_MESSAGE, EFFECT_DATE, EFFECT_JUMP):
        return False
    if c.kind == EFFECT_FLUSH:
        return c.number == 0 or c.number == ALL_DATABASES
    if c.kind == EFFECT_SWAP:
        return c.database == 0 or c.target_or_type == 0
    if (c.kind == EFFECT_MOVE or c.kind == EFFECT_COPY) and c.target_or_type == 0 and begins_with(c.second_key, prefix):
        return True
    return c.kind != EFFECT_COPY and c.database == 0 and begins_with(c.key, prefix)
