"""Expands the abbreviations of long strings and many elements."""

from libc.stdint cimport uint8_t, uint32_t
from libc.string cimport memcmp, memcpy, memset

from tenure._core.vec cimport Vec
from tenure._store.tree.compiled cimport MAX_VARINT_BYTES, put_varint

cdef enum:
    MARKER_LONG = 0xFA
    MARKER_REPEATED = 0xFB
    MARKER_SERIAL = 0xFC
    MARKER_COUNTED = 0xFD

# Large sizes are rare because they are slow.
cdef uint32_t[32] LENGTHS = [
    4, 12, 20, 32, 44, 64, 100, 120, 128, 160, 200, 248, 256, 300, 400, 488, 496, 504, 512, 800, 1000, 1008, 1016, 1024, 2048,
    3000, 4096, 5120, 8192, 16384, 65536, 1_048_576]
cdef uint32_t[16] COUNTS = [2, 2, 6, 6, 10, 10, 16, 16, 24, 32, 48, 64, 100, 128, 256, 1024]


cdef size_t decode_length(uint8_t code) noexcept nogil:
    return LENGTHS[code >> 3] + (code & 7) - 4


cdef uint32_t decode_count(uint8_t code) noexcept nogil:
    return COUNTS[code >> 4] + (code & 3) - 1


cdef bint append_padded(Vec[char]* out, const char* bytes, size_t size, size_t length) noexcept nogil:
    """Append the bytes, padded to at least `length`. False if the output would be too long."""
    length = max(length, size)
    cdef char* added = out.extend(length) if out.size + length <= MAX_EXPANDED_BYTES else NULL
    if added == NULL:
        return False
    memset(added, c"_", length - size)      # in front, so that long names share a prefix
    memcpy(added + length - size, bytes, size)
    return True


cdef bint append_number(Vec[char]* out, size_t number) noexcept nogil:
    if not out.reserve(out.size + MAX_VARINT_BYTES):
        return False
    put_varint(out, number)
    return True


cdef bint append_repeated(Vec[char]* out, const char* data, uint8_t size, uint32_t count) noexcept nogil:
    cdef char numbered[256]
    cdef uint32_t serial, i
    for serial in range(count):
        memcpy(numbered, data, size)
        for i in range(1, size):
            if <uint8_t> data[i - 1] == MARKER_SERIAL and <uint8_t> data[i] == MARKER_SERIAL:
                numbered[i - 1], numbered[i] = serial >> 7, serial & 0x7F
        if not expand_part(out, numbered, size, False):
            return False
    return True


cdef bint expand_part(Vec[char]* out, const char* data, size_t size, bint may_repeat) noexcept nogil:
    cdef const uint8_t* at
    cdef size_t taken, length
    cdef bint fits = True
    while size and fits:
        at = <const uint8_t*> data
        if (may_repeat and size > 4 and at[0] == MARKER_REPEATED and (at[1] == MARKER_REPEATED or at[1] == MARKER_COUNTED)
                and at[3] <= size - 4):
            taken = 4 + at[3]
            fits = (
                (at[1] != MARKER_COUNTED or append_number(out, decode_count(at[2])))
                and append_repeated(out, data + 4, at[3], decode_count(at[2])))
        elif 2 <= at[0] < min(size, <size_t> 128) and at[1] == MARKER_LONG:
            taken = 1 + at[0]
            length = max(decode_length(at[2]), <size_t> at[0])
            fits = append_number(out, length) and append_padded(out, data + 1, at[0], length)
        else:
            taken = 1
            fits = out.size < MAX_EXPANDED_BYTES and out.push(data[0])
        data += taken
        size -= taken
    return fits


cdef bint expand_input(Vec[char]* out, const char* data, size_t size) noexcept nogil:
    return expand_part(out, data, size, True)


cdef size_t stretch_string(char* data, size_t size, size_t limit, uint32_t seed) noexcept nogil:
    """A `Resealer` that sometimes makes every occurrence of one string long."""
    cdef char chosen[128]
    cdef size_t at, length
    cdef char code = <char> next_random(&seed)
    if size == 0 or next_random(&seed) % 4:
        return size
    for at in range(next_random(&seed) % size, size):
        length = 1 + <uint8_t> data[at]
        if 2 < length <= min(sizeof(chosen), size - at) and <uint8_t> data[at + 1] >= c"a":
            break
    else:
        return size
    memcpy(chosen, data + at, length)
    for at in range(size - length + 1):
        if memcmp(data + at, chosen, length) == 0:
            data[at + 1], data[at + 2] = <char> MARKER_LONG, code
    return size
