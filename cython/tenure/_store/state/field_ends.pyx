"""Looks up the TTLs of hash fields."""

from libc.stdint cimport uint64_t
from libc.string cimport memcmp, memcpy

from tenure._store.tree.compiled cimport BY_KEY, FRONT_BYTES, OWN_DATABASE, item_content, item_key, swapped64


cdef int64_t end_of_member(const Element* member) noexcept nogil:
    cdef uint64_t front
    memcpy(&front, member.key.bytes, FRONT_BYTES)
    return <int64_t>swapped64(front)


cdef int64_t field_end(const char* base, const Item* ends, Key field) noexcept nogil:
    cdef Element member
    return end_of_member(&member) if ends != NULL and element_find(base, ends, field, &member) else 0


cdef int64_t first_field_end(const char* base, const Item* ends, Key* field) noexcept nogil:
    """Returns the earliest expiry in `ends`, and sets `field` to the field that has it."""
    cdef Element member
    cdef Walk w
    walk_first(&w, base, ends)
    if not walk_element(&w, &member):      # `ends` is dropped with its last member, but the compiler cannot know that
        field[0] = Key(NULL, 0)
        return 0
    field[0] = Key(member.key.bytes + FRONT_BYTES, member.key.size - FRONT_BYTES)
    return end_of_member(&member)


cdef uint64_t expired_fields_count(const char* base, const Item* ends, int64_t time_ms) noexcept nogil:
    cdef uint64_t later = swapped64(<uint64_t>time_ms + 1)
    # The sorted set `ends` has the expiry of its earliest field. If that time has not come, no field has expired.
    if ends == NULL or memcmp(item_content(ends), &later, FRONT_BYTES) >= 0:
        return 0
    return elements_below(base, ends, Key(<const char*>&later, FRONT_BYTES))


cdef bint has_only_expired_fields(
        const char* base, const Root* root, uint32_t database, const Item* hash, int64_t time_ms) noexcept nogil:
    if database == OWN_DATABASE:
        return False
    cdef uint64_t expired = expired_fields_count(base, field_ends_find(base, root, database, item_key(hash, BY_KEY)), time_ms)
    return expired != 0 and expired == elements_count(base, hash)
