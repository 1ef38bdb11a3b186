"""Reads and writes listpacks, Redis's compact encoding of short sequences in dumps."""

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy, memmove

from tenure._redis.compiled cimport format_redis_integer, parse_integer

cdef enum:
    LISTPACK_HEADER_BYTES = 6


# ------------------------------------------------------------------------------------------------------------- reading

cdef void listpack_begin(RdbReader* r, Key bytes) noexcept nogil:
    rdb_reader_init(r, bytes)
    r.failed = read_little_endian(r, 4) != bytes.size
    read_little_endian(r, 2)


cdef inline int64_t sign_extend(uint64_t bits, uint32_t width) noexcept nogil:
    return <int64_t>(bits << (64 - width)) >> (64 - width)


cdef inline uint32_t backlen_bytes(uint64_t size) noexcept nogil:
    """The length of the size field that follows an element."""
    return 1 if size < 128 else 2 if size < 16383 else 3 if size < 2_097_151 else 4 if size < 268_435_455 else 5


cdef bint listpack_next(RdbReader* r, ListpackItem* item) noexcept nogil:
    cdef const uint8_t* begin = r.at
    cdef uint8_t code = <uint8_t>read_little_endian(r, 1)
    cdef uint64_t size = 0
    cdef bint is_text = True
    if r.failed or code == 0xFF:
        return False
    if code < 0x80:
        is_text = False
        item.number = code
    elif code < 0xC0:
        size = code & 63
    elif code < 0xE0:
        is_text = False
        item.number = sign_extend(<uint64_t>(code & 31) << 8 | read_little_endian(r, 1), 13)
    elif code < 0xF0:
        size = <uint64_t>(code & 15) << 8 | read_little_endian(r, 1)
    elif code == 0xF0:
        size = read_little_endian(r, 4)
    elif code <= 0xF4:
        is_text = False
        size = 8 if code == 0xF4 else code - 0xF0 + 1
        item.number = sign_extend(read_little_endian(r, <uint32_t>size), <uint32_t>size * 8)
    else:
        r.failed = True
    item.bytes.bytes = <const char*>read_bytes(r, size) if is_text else NULL
    item.bytes.size = <uint32_t>size if is_text else 0
    read_bytes(r, backlen_bytes(<uint64_t>(r.at - begin)))
    return not r.failed


cdef int64_t listpack_next_number(RdbReader* r) noexcept nogil:
    cdef ListpackItem item
    if not listpack_next(r, &item):
        r.failed = True
        return 0
    if item.bytes.bytes != NULL and not parse_integer(item.bytes, &item.number):
        r.failed = True
    return item.number


cdef Key listpack_bytes(ListpackItem* item) noexcept nogil:
    cdef Key bytes = item.bytes
    if bytes.bytes == NULL:
        bytes.size = format_redis_integer(item.number, item.text)
        bytes.bytes = item.text
    return bytes


def elements_of(bytes listpack not None) -> list[bytes]:
    """All elements, with numbers as text. Raises ValueError if the listpack is corrupt."""
    cdef Key whole, element
    cdef ListpackItem item
    cdef RdbReader r
    whole.bytes = listpack
    whole.size = <uint32_t>len(listpack)
    elements = []
    listpack_begin(&r, whole)
    while listpack_next(&r, &item):
        element = listpack_bytes(&item)
        elements.append(element.bytes[:element.size])
    if r.failed or r.at != r.end:
        raise ValueError("a listpack is damaged")
    return elements


# ------------------------------------------------------------------------------------------------------------- writing

cdef void write_backlen(RdbWriter* w, uint64_t size) noexcept nogil:
    """Write an element's trailing size: 7 bits a byte, highest first. Every byte but the first has its top bit set."""
    cdef uint32_t left = backlen_bytes(size)
    cdef uint8_t bytes[5]
    cdef uint32_t i
    for i in range(left):
        bytes[i] = <uint8_t>(size >> (7 * (left - 1 - i)) & 127 | (128 if i else 0))
    write_bytes(w, bytes, left)


cdef void listpack_put(RdbWriter* w, Key bytes) noexcept nogil:
    """To write a listpack, put its elements first. `listpack_end` then inserts the header before them."""
    cdef uint8_t head[5]
    cdef uint32_t size = 1
    if bytes.size < 64:
        head[0] = <uint8_t>(0x80 | bytes.size)
    elif bytes.size < 4096:
        head[0] = <uint8_t>(0xE0 | bytes.size >> 8)
        head[1] = <uint8_t>bytes.size
        size = 2
    else:
        head[0] = 0xF0
        memcpy(head + 1, &bytes.size, 4)
        size = 5
    write_bytes(w, head, size)
    write_bytes(w, bytes.bytes, bytes.size)
    write_backlen(w, <uint64_t>size + bytes.size)


cdef void listpack_put_number(RdbWriter* w, int64_t number) noexcept nogil:
    cdef uint8_t bytes[9]
    bytes[0] = <uint8_t>number
    if 0 <= number < 128:
        write_bytes(w, bytes, 1)
        write_backlen(w, 1)
        return
    bytes[0] = 0xF4
    memcpy(bytes + 1, &number, 8)
    write_bytes(w, bytes, 9)
    write_backlen(w, 9)


cdef void listpack_end(RdbWriter* w, uint32_t count) noexcept nogil:
    """`w` must hold only this listpack's elements."""
    cdef uint8_t head[LISTPACK_HEADER_BYTES]
    cdef uint32_t size
    cdef uint16_t known = <uint16_t>min(count, <uint32_t>0xFFFF)
    cdef size_t elements = w.bytes.size
    head[0] = 0xFF
    write_bytes(w, head, 1)
    write_bytes(w, head, LISTPACK_HEADER_BYTES)
    if w.out_of_memory:
        return
    size = <uint32_t>w.bytes.size
    memmove(w.bytes.data + LISTPACK_HEADER_BYTES, w.bytes.data, elements + 1)
    memcpy(w.bytes.data, &size, 4)
    memcpy(w.bytes.data + 4, &known, 2)
