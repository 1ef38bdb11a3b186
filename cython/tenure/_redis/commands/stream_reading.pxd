# Resolves `$` and `+` in a blocking XREAD to ids before the command goes to the leader. Thread-safe.

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport Call
from tenure._store.tree.compiled cimport Key

cdef struct ResolvedIds:
    Vec[Key] arguments          # empty if the call's arguments need no change
    Vec[char] texts

# If the call is a blocking XREAD, replaces `$` and `+` by the ids that they mean in the call's state. A later retry then
# skips no entry. The call must be set up as a read. Returns False if out of memory. The caller zeroes `into` first, and
# releases its vectors afterwards.
cdef bint resolve_stream_ids(Call* c, ResolvedIds* into) noexcept nogil
