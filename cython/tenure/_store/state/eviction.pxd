# Eviction: the leader removes keys of the evictable databases until the head fits into the memory limit.
# Expired keys are removed first, whatever their database and the eviction policy.
#
# Removals are logged like any other deletion, separately from the requests' writes, so all members stay in sync, whatever their
# builds. See docs/internals/design/0021-eviction.md. Only the store's writer may call the functions that take a `Store`.

from libc.stdint cimport int64_t, uint64_t

from tenure._store.tree.compiled cimport Root

# Removes a bounded number of keys, and sets `Store.can_evict`. The leader calls it between requests. Returns True if there
# is more to remove.
cdef bint evict_step(Store* store, int64_t now_ms) noexcept nogil
cdef bint needs_eviction(const Store* store) noexcept nogil
# Updates `Store.can_evict` after a request has changed the memory settings, so that the request's further writes are not
# refused while something can be evicted.
cdef void update_can_evict(Store* store) noexcept nogil
# Estimates how many bytes of a state could be evicted. It samples each database that has announced prefixes.
cdef uint64_t evictable_bytes(const char* base, const Root* root, EvictionConfig eviction) noexcept nogil
# Drains this member's log of recently read keys (read_log.pxd) into its LRU and LFU data (uses.pxd). The records are also
# added to `Store.unsent_reads`, to be sent to the other members.
cdef void drain_read_log(Store* store, int64_t now_ms) noexcept nogil
