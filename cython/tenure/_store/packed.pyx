"""Reads and rewrites small collections that are packed into one value."""

from libc.stdint cimport uint16_t, uint32_t, uint64_t, uint8_t
from libc.string cimport memcmp, memcpy

from tenure._store.tree cimport key_compare

cdef enum:
    LONG = 0xFF                 # a size of two bytes follows


cdef inline uint32_t size_at(const char* bytes, uint32_t* at) noexcept nogil:
    cdef uint32_t size = <uint8_t>bytes[at[0]]
    cdef uint16_t wide
    at[0] += 1
    if size != LONG:
        return size
    memcpy(&wide, bytes + at[0], 2)
    at[0] += 2
    return wide


cdef inline char* put_size(char* into, uint32_t size) noexcept nogil:
    cdef uint16_t wide = <uint16_t>size
    if size < LONG:
        into[0] = <char>size
        return into + 1
    into[0] = <char>LONG
    memcpy(into + 1, &wide, 2)
    return into + 3


cdef uint16_t packed_count(const char* bytes) noexcept nogil:
    cdef uint16_t count
    memcpy(&count, bytes + 8, 2)
    return count


cdef uint64_t packed_digest(const char* bytes) noexcept nogil:
    cdef uint64_t digest
    memcpy(&digest, bytes, 8)
    return digest


cdef Place packed_at(const char* bytes, uint32_t at) noexcept nogil:
    cdef Place place
    place.at = at
    place.key_size = size_at(bytes, &at)
    place.value_size = size_at(bytes, &at)
    place.key_at = at
    return place


cdef bint packed_find(const char* bytes, Key key, uint32_t cut, Place* place) noexcept nogil:
    cdef uint32_t at = PACKED_HEAD
    cdef uint16_t _i
    for _i in range(packed_count(bytes)):
        place[0] = packed_at(bytes, at)
        if place.key_size == key.size + cut and memcmp(bytes + place.key_at + cut, key.bytes, key.size) == 0:
            return True
        at = packed_next(place)
    return False


cdef inline char* put_element(char* into, const Key* key, const char* value, uint32_t value_size) noexcept nogil:
    into = put_size(put_size(into, key.size), value_size)
    memcpy(into, key.bytes, key.size)
    if value_size:
        memcpy(into + key.size, value, value_size)
    return into + key.size + value_size


cdef bint packed_change(
        Vec[char]* out, const char* source, uint32_t source_size, const Place* without, const Key* key, const char* value,
        uint32_t value_size, uint64_t digest) noexcept nogil:
    cdef uint16_t count = packed_count(source) if source_size else 0, left = count
    cdef uint32_t at = PACKED_HEAD
    cdef uint64_t room = max(source_size, <uint32_t>PACKED_HEAD)
    cdef Place place
    cdef Key here
    cdef char* into
    if key != NULL:
        room += 6 + <uint64_t>key.size + value_size
    out.clear()
    if not out.reserve(room):
        return False
    into = out.data + PACKED_HEAD
    while left:
        left -= 1
        place = packed_at(source, at)
        at = packed_next(&place)
        if without != NULL and place.at == without.at:
            count -= 1
            continue
        if key != NULL:
            here.bytes = source + place.key_at
            here.size = place.key_size
            if key_compare(key[0], here) < 0:
                into = put_element(into, key, value, value_size)
                key = NULL
                count += 1
        memcpy(into, source + place.at, at - place.at)
        into += at - place.at
    if key != NULL:
        into = put_element(into, key, value, value_size)
        count += 1
    memcpy(out.data, &digest, 8)
    memcpy(out.data + 8, &count, 2)
    out.size = into - out.data
    return True
