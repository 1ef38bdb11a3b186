# The TTLs of hash fields; a field's *end* is its expiry. Any thread may read them in a pinned or held state.
#
# TTLs are stored separately, so a hash without TTLs has no overhead. Each database has a second *keyspace*, a separate set
# of keys, for these TTLs (`field_expiry_keyspace`). There, under the hash's own key, is a sorted set: the fields that have
# a TTL, ordered by their expiry. That key expires with its first field, so the keyspace's expiry tree finds the next field
# to expire in any hash. The effects keep these invariants:
#
#     a sorted set there belongs to a hash, and each of its members is a field of that hash;
#     its key's expiry is that of its first member.

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._store.tree.compiled cimport Item, Key, Root, field_expiry_keyspace, tree_find


cdef inline const Item* field_expiries_find(const char* base, const Root* root, uint32_t database, Key key) noexcept nogil:
    """Return the sorted set of field TTLs for a hash in a client database; null if none of its fields has a TTL."""
    cdef uint32_t tree = root.databases[field_expiry_keyspace(database)].keys
    return tree_find(base, tree, key) if tree else NULL


# Returns a field's expiry in milliseconds, or 0 if it has none. `expiries` is the result of `field_expiries_find`, and may
# be null.
cdef int64_t field_expiry(const char* base, const Item* expiries, Key field) noexcept nogil
cdef int64_t member_expiry(const Element* member) noexcept nogil
# How many fields have expired by `time_ms`. They are the first members of `expiries`, which may be null.
cdef uint64_t expired_fields_count(const char* base, const Item* expiries, int64_t time_ms) noexcept nogil
# Whether all fields of this hash have expired by `time_ms`, so that the hash counts as deleted.
cdef bint has_only_expired_fields(
    const char* base, const Root* root, uint32_t database, const Item* hash, int64_t time_ms) noexcept nogil
