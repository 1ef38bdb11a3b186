"""Removes expired keys and fields in bounded steps, on the leader. No command waits for it: they skip what has expired.

A step is bounded in items and in bytes. All keyspaces with expired items get an equal share of it, so a cache's backlog delays
neither the handover of an expired lock nor the events of another database.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._store.state.store cimport Store
from tenure._store.tree.node cimport Key

# One step, in the current atomic write. True: another step would remove more.
cdef bint collect_expired(Store* store) noexcept nogil
# Steps until the head takes at most `goal_bytes`: a few, and more after a write of `written` bytes. True: that was not enough,
# and further steps would remove more.
cdef bint collect_for_room(Store* store, uint64_t goal_bytes, uint64_t written) noexcept nogil
# One step for the fields of one hash.
cdef void collect_fields_of(Store* store, uint32_t database, Key key) noexcept nogil
# When the first key or field expires; INT64_MAX: none does.
cdef int64_t first_expiry_ms(const Store* store) noexcept nogil
