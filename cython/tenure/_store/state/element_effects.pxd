# Effects on elements. `effects.pxd` has the rules that all effects follow.

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._store.tree.compiled cimport Key

# Puts an element into a collection, and creates the collection if needed. `element` is the element's key, including any
# sort prefix. An existing element is replaced if the two keys are equal apart from the sort prefix.
cdef bint put_element(Head* h, uint32_t database, Key key, uint32_t type, Key element, Key value) noexcept nogil
# Removes an element by its key without the sort prefix. An emptied collection is deleted, unless it is a stream.
cdef bint drop_element(Head* h, uint32_t database, Key key, Key element) noexcept nogil
# Removes `count` elements from the rank `first` on. Does nothing to a hash. An emptied collection is deleted, unless it is
# a stream. Until every member knows EFFECT_REMOVE_RANGE, each removal is logged singly. After a failure, some of the elements
# may be gone.
cdef bint drop_range(Head* h, uint32_t database, Key key, uint64_t first, uint64_t count) noexcept nogil
# Sets the expiry of an existing field of a hash. With `expiry_ms == NEVER`, removes the field's TTL. The TTL is removed
# with the field, and follows a hash that is moved or copied. A field may be given a TTL only after every member knows
# EFFECT_FIELD_EXPIRY.
cdef bint set_field_expiry(Head* h, uint32_t database, Key key, Key field, int64_t expiry_ms) noexcept nogil
