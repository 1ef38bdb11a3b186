"""Looks up the TTLs of hash fields."""

from libc.stdint cimport uint64_t
from libc.string cimport memcpy

from tenure._store.elements cimport Walk, element_find, walk_element, walk_first
from tenure._store.node cimport FRONT_BYTES
from tenure._store.space cimport swapped64


cdef int64_t end_of_member(const Element* member) noexcept nogil:
    cdef uint64_t front
    memcpy(&front, member.key.bytes, FRONT_BYTES)
    return <int64_t>swapped64(front)


cdef int64_t field_end(const char* base, const Item* ends, Key field) noexcept nogil:
    cdef Element member
    return end_of_member(&member) if ends != NULL and element_find(base, ends, field, &member) else 0


cdef int64_t first_field_end(const char* base, const Item* ends, Key* field) noexcept nogil:
    cdef Element member
    cdef Walk w
    walk_first(&w, base, ends)
    walk_element(&w, &member)
    field[0] = Key(member.key.bytes + FRONT_BYTES, member.key.size - FRONT_BYTES)
    return end_of_member(&member)
