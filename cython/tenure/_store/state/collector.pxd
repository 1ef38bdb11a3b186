# Removes expired keys and fields in bounded steps, on the leader. Commands skip expired data that is still stored.
#
# A step is bounded in items and in bytes. All keyspaces with expired items get an equal share of a step, so a cache's backlog
# delays neither the handover of an expired lock nor another database's events.

from libc.stdint cimport int64_t, uint32_t

from tenure._store.tree.compiled cimport Key

# Removes one bounded batch (a step) of expired keys and fields, in the current atomic write. Returns True if another
# step would remove more.
cdef bint collect_expired(Store* store) noexcept nogil
# Removes one bounded batch of the expired fields of one hash.
cdef void collect_expired_fields(Store* store, uint32_t database, Key key) noexcept nogil
# Returns the earliest expiry of any key or field; INT64_MAX if none has a TTL.
cdef int64_t first_expiry_ms(const Store* store) noexcept nogil
