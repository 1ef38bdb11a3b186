# The encoding of numbers and byte strings in effects, requests and dumps. A number is a varint: 7 bits per byte, lowest
# first. A string is its size followed by its bytes.
#
# The `put_*` functions append to a `Vec`, in which the caller must have reserved the capacity. Reading is safe for any bytes:
# it never passes the end of its input, and sets `Reader.failed` if the input is truncated or malformed.

from libc.stdint cimport uint8_t, uint32_t, uint64_t

from tenure._core.vec cimport Vec

cdef enum:
    MAX_VARINT_BYTES = 10       # the maximum size of an encoded number

cdef struct Reader:
    const char* at
    const char* end
    bint failed                 # the input was truncated or malformed


cdef inline uint64_t varint_bytes(uint64_t number) noexcept nogil:
    cdef uint64_t bytes = 1
    while number >= 0x80:
        number >>= 7
        bytes += 1
    return bytes


cdef inline void put_varint(Vec[char]* out, uint64_t number) noexcept nogil:
    while number >= 0x80:
        out.put_byte(<char>(number | 0x80))
        number >>= 7
    out.put_byte(<char>number)


cdef inline void put_bytes(Vec[char]* out, Key bytes) noexcept nogil:
    put_varint(out, bytes.size)
    out.put(bytes.bytes, bytes.size)


cdef inline Reader make_reader(const char* bytes, size_t size) noexcept nogil:
    cdef Reader r
    r.at = bytes
    r.end = bytes + size
    r.failed = False
    return r


cdef inline uint64_t decode_varint(Reader* r) noexcept nogil:
    cdef uint64_t number = 0
    cdef int shift = 0
    cdef uint8_t byte
    while r.at < r.end and shift < 64:
        byte = <uint8_t>r.at[0]
        r.at += 1
        number |= <uint64_t>(byte & 0x7F) << shift
        if byte < 0x80:
            return number
        shift += 7
    r.failed = True
    return 0


cdef inline Key decode_bytes(Reader* r) noexcept nogil:
    cdef Key bytes
    cdef uint64_t size = decode_varint(r)
    bytes.bytes = r.at
    bytes.size = 0
    if size > <uint64_t>(r.end - r.at):
        r.failed = True
        return bytes
    bytes.size = <uint32_t>size
    r.at += size
    return bytes
