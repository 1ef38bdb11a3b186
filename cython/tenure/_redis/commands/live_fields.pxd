# The *live* fields of a hash: those that have not expired. Commands see only live fields, even before the others are
# removed.
#
# The cost of each function depends on the live fields that it returns, and only logarithmically on the expired ones.

from libc.stdint cimport uint64_t

from tenure._store.tree.compiled cimport Item

cdef struct LiveFields:
    # Valid until the hash is changed. In a collection of another type, all elements are live.
    const Item* hash
    const Item* expiries        # see field_ends.pxd; null if no field has a TTL
    uint64_t expired_count
    uint64_t count
