"""Looks up the TTLs of hash fields."""

from libc.stdint cimport uint64_t
from libc.string cimport memcmp, memcpy

from tenure._store.tree.compiled cimport BY_KEY, INTERNAL_DATABASE, SORT_PREFIX_BYTES, byteswap64, item_content, item_key


cdef int64_t member_expiry(const Element* member) noexcept nogil:
    cdef uint64_t sort_prefix
    memcpy(&sort_prefix, member.key.bytes, SORT_PREFIX_BYTES)
    return <int64_t>byteswap64(sort_prefix)


cdef int64_t field_expiry(const char* base, const Item* expiries, Key field) noexcept nogil:
    cdef Element member
    return member_expiry(&member) if expiries != NULL and element_find(base, expiries, field, &member) else 0


cdef int64_t first_field_expiry(const char* base, const Item* expiries, Key* field) noexcept nogil:
    """Returns the earliest expiry in `expiries`, and sets `field` to the field that has it."""
    cdef Element member
    cdef ElementWalk w
    walk_first(&w, base, expiries)
    if not walk_element(&w, &member):      # `expiries` is dropped with its last member, but the compiler cannot know that
        field[0] = Key(NULL, 0)
        return 0
    field[0] = Key(member.key.bytes + SORT_PREFIX_BYTES, member.key.size - SORT_PREFIX_BYTES)
    return member_expiry(&member)


cdef uint64_t expired_fields_count(const char* base, const Item* expiries, int64_t time_ms) noexcept nogil:
    cdef uint64_t later = byteswap64(<uint64_t>time_ms + 1)
    # The sorted set `expiries` has the expiry of its earliest field. If that time has not come, no field has expired.
    if expiries == NULL or memcmp(item_content(expiries), &later, SORT_PREFIX_BYTES) >= 0:
        return 0
    return count_elements_below(base, expiries, Key(<const char*>&later, SORT_PREFIX_BYTES))


cdef bint has_only_expired_fields(
        const char* base, const Root* root, uint32_t database, const Item* hash, int64_t time_ms) noexcept nogil:
    if database == INTERNAL_DATABASE:
        return False
    cdef uint64_t expired = expired_fields_count(
        base, field_expiries_find(base, root, database, item_key(hash, BY_KEY)), time_ms)
    return expired != 0 and expired == elements_count(base, hash)
