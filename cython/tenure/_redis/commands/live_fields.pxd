"""The fields of a hash that have not expired. Commands see only these, however many others await their removal.

The cost of each function depends on the live fields that it returns, and only logarithmically on the expired ones.
"""

from libc.stdint cimport uint64_t

from tenure._core.vec cimport Vec
from tenure._redis.call cimport Call
from tenure._store.state.elements cimport Element
from tenure._store.tree.node cimport Item, Key

cdef struct LiveFields:
    # Valid until the hash is changed. Of a collection of another type, all elements are live.
    const Item* hash
    const Item* ends            # see field_ends.pxd; null: no field has a TTL
    uint64_t expired
    uint64_t count

# Finds a live field, and changes no key. `hash` may be null.
cdef bint peek_field(Call* c, const Item* hash, Key field, Element* element) noexcept nogil
# The same for a command that writes to `hash`, its first key. It removes the field if that has expired, which may move the
# hash. Without memory for that, the call is `full`.
cdef bint field_to_write(Call* c, const Item* hash, Key field, Element* element) noexcept nogil

# Counts the live fields. A read may become `undecided`. `hash` may be null.
cdef LiveFields live_fields_of(Call* c, const Item* hash) noexcept nogil
# The live field with a number below `count`. With expired fields, the numbers do not follow the order of the names.
cdef Element live_field_at(const Call* c, const LiveFields* live, uint64_t number) noexcept nogil
# Whether `list_live_fields` is faster than this many calls of `live_field_at`.
cdef bint is_listing_faster(const LiveFields* live, uint64_t wanted) noexcept nogil
# All live fields in order; the caller releases them. Without memory there are none, and the call is `lost`.
cdef Vec[Element] list_live_fields(Call* c, const LiveFields* live) noexcept nogil
