"""Eviction: the leader removes keys of the evictable databases until the head fits into the memory limit.
Expired keys are removed first, whatever their database and the policy.

Removals are ordinary effects in atomic writes of their own, so all members stay equal, whatever their builds. See
docs/internals/design/0021-eviction.md. Only the store's writer calls what takes a store.
"""

from libc.stdint cimport int64_t, uint64_t

from tenure._store.state.memory_settings cimport Eviction
from tenure._store.state.store cimport Store
from tenure._store.tree.node cimport Root

# On the leader, between requests: removes a bounded number of keys, and sets `Store.can_evict`. True: it has more to remove.
cdef bint make_room(Store* store, int64_t now_ms) noexcept nogil
cdef bint has_to_evict(const Store* store) noexcept nogil
# After a request has changed the settings, so that its further writes are not refused while something can be evicted.
cdef void expect_eviction(Store* store) noexcept nogil
# About how much of a state's memory could be evicted.
cdef uint64_t evictable_bytes(const Root* root, Eviction eviction) noexcept nogil
# Moves the records of this member's read log into its table of uses, and into `Store.unshared_reads`.
cdef void take_reads(Store* store, int64_t now_ms) noexcept nogil
