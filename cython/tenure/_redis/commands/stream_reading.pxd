"""Fixes the meaning of `$` in a blocking XREAD before it goes to the leader. Any thread."""

from tenure._core.vec cimport Vec
from tenure._redis.call cimport Call
from tenure._store.tree.node cimport Key

cdef struct FixedIds:
    Vec[Key] arguments          # empty: the call's own arguments need no change
    Vec[char] texts

# For a call that is set up as a read: if it is a blocking XREAD, replaces `$` and `+` by the ids that they mean in its state.
# A copy that is repeated later then skips no entry. False without memory. The caller zeroes `into`, and releases its arrays.
cdef bint fix_stream_ids(Call* c, FixedIds* into) noexcept nogil
