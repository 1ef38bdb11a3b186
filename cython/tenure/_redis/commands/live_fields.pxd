"""The *live* fields of a hash: those that have not expired. Commands see only live fields, even before the others are
removed.

The cost of each function depends on the live fields that it returns, and only logarithmically on the expired ones.
"""

from libc.stdint cimport uint64_t

from tenure._core.vec cimport Vec
from tenure._redis.call cimport Call
from tenure._store.state.elements cimport Element
from tenure._store.tree.node cimport Item, Key

cdef struct LiveFields:
    # Valid until the hash is changed. In a collection of another type, all elements are live.
    const Item* hash
    const Item* ends            # see field_ends.pxd; null: no field has a TTL
    uint64_t expired
    uint64_t count

# Finds a live field, and changes no key. `hash` may be null.
cdef bint peek_field(Call* c, const Item* hash, Key field, Element* element) noexcept nogil
# Like `peek_field`, for a command that writes to `hash`, which must be its first key. An expired field is removed, which may
# move the hash. If the removal runs out of memory, the call is `full`.
cdef bint field_to_write(Call* c, const Item* hash, Key field, Element* element) noexcept nogil

# Counts the live fields. A read may become `undecided`. `hash` may be null.
cdef LiveFields live_fields_of(Call* c, const Item* hash) noexcept nogil
# Returns the live field at index `number`, which must be below `count`. If the hash has expired fields, the indexes do not
# follow the order of the names.
cdef Element live_field_at(const Call* c, const LiveFields* live, uint64_t number) noexcept nogil
# Whether `list_live_fields` is faster than `wanted` calls of `live_field_at`.
cdef bint is_listing_faster(const LiveFields* live, uint64_t wanted) noexcept nogil
# Returns all live fields, sorted by name. The caller releases the vector. Without memory it is empty, and the call is `lost`.
cdef Vec[Element] list_live_fields(Call* c, const LiveFields* live) noexcept nogil
