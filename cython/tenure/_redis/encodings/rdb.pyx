"""Reads and writes RDB lengths and strings, including LZF decompression."""

from libc.stdint cimport UINT32_MAX, int8_t, int16_t, int32_t, int64_t
from libc.stdlib cimport free, malloc
from libc.string cimport memcpy, memset

from tenure._redis.compiled cimport format_redis_integer
from tenure._store.state.compiled cimport MAX_VALUE_BYTES
from tenure._store.tree.compiled cimport byteswap64

cdef uint64_t crc_table[256]                # the table of CRC-64/Jones, lowest bit first


cdef void fill_crc_table() noexcept nogil:
    cdef uint64_t value
    cdef uint32_t i, _k
    for i in range(256):
        value = i
        for _k in range(8):
            value = value >> 1 ^ (<uint64_t>0x95AC9329AC4BC9B5 if value & 1 else 0)
        crc_table[i] = value


fill_crc_table()


cdef uint64_t update_checksum(uint64_t value, const char* bytes, uint64_t size) noexcept nogil:
    cdef uint64_t i
    for i in range(size):
        value = crc_table[(value ^ <uint8_t>bytes[i]) & 0xFF] ^ value >> 8
    return value


cdef uint64_t checksum(const char* bytes, uint64_t size) noexcept nogil:
    return update_checksum(0, bytes, size)


cdef int payload_version(Key payload) noexcept nogil:
    cdef uint64_t stored
    cdef int version = 0
    if payload.size < FOOTER_BYTES:
        return -1
    memcpy(&version, payload.bytes + payload.size - FOOTER_BYTES, 2)
    memcpy(&stored, payload.bytes + payload.size - 8, 8)
    return version if checksum(payload.bytes, payload.size - 8) == stored else -1


# ------------------------------------------------------------------------------------------------------------- reading

cdef void rdb_reader_init(RdbReader* r, Key bytes) noexcept nogil:
    memset(r, 0, sizeof(RdbReader))
    r.at = <const uint8_t*>bytes.bytes
    r.end = r.at + bytes.size
    r.max_string_bytes = MAX_VALUE_BYTES


cdef void rdb_reader_release(RdbReader* r) noexcept nogil:
    cdef size_t i
    for i in range(r.decoded_strings.size):
        free(r.decoded_strings.data[i])
    r.decoded_strings.release()


cdef const uint8_t* read_bytes(RdbReader* r, uint64_t size) noexcept nogil:
    cdef const uint8_t* bytes = r.at
    if r.failed or size > <uint64_t>(r.end - r.at):
        r.failed = True
        return NULL
    r.at += size
    return bytes


cdef uint64_t read_little_endian(RdbReader* r, uint32_t bytes) noexcept nogil:
    cdef const uint8_t* at = read_bytes(r, bytes)
    cdef uint64_t value = 0
    if at != NULL:
        memcpy(&value, at, bytes)
    return value


cdef uint64_t read_length_rest(RdbReader* r, uint8_t first) noexcept nogil:
    if first >> 6 == 0:
        return first
    if first >> 6 == 1:
        return <uint64_t>(first & 63) << 8 | read_little_endian(r, 1)
    if first == 0x80:
        return byteswap64(read_little_endian(r, 4)) >> 32
    if first == 0x81:
        return byteswap64(read_little_endian(r, 8))
    r.failed = True
    return 0


cdef uint64_t read_length(RdbReader* r) noexcept nogil:
    return read_length_rest(r, <uint8_t>read_little_endian(r, 1))


cdef char* allocate_string(RdbReader* r, uint64_t size) noexcept nogil:
    cdef char* bytes = <char*>malloc(size + 1) if size <= r.max_string_bytes else NULL
    if size > r.max_string_bytes:
        r.rejected_size = size
    if bytes == NULL or not r.decoded_strings.push(bytes):
        free(bytes)
        r.failed = True
        return NULL
    return bytes


cdef bint lzf_decompress(const uint8_t* at, const uint8_t* end, char* into, uint64_t size) noexcept nogil:
    """Decompress LZF, which consists of literal runs and back references.

    Returns False if the input is corrupt or does not yield exactly `size` bytes.
    """
    cdef uint64_t done = 0, count, back
    cdef uint8_t code
    while at < end:
        code = at[0]
        at += 1
        if code < 32:
            count = <uint64_t>code + 1
            if count > <uint64_t>(end - at) or done + count > size:
                return False
            memcpy(into + done, at, count)
            at += count
            done += count
            continue
        count = code >> 5
        if count == 7:
            if at == end:
                return False
            count += at[0]
            at += 1
        if at == end:
            return False
        back = (<uint64_t>(code & 31) << 8 | at[0]) + 1
        at += 1
        count += 2
        if back > done or done + count > size:
            return False
        while count:            # the copy may overlap its own output
            into[done] = into[done - back]
            done += 1
            count -= 1
    return done == size


cdef Key read_compressed(RdbReader* r) noexcept nogil:
    cdef uint64_t packed = read_length(r), size = read_length(r)
    cdef const uint8_t* bytes = read_bytes(r, packed)
    cdef char* into = allocate_string(r, size) if bytes != NULL else NULL
    cdef Key string
    if into == NULL or not lzf_decompress(bytes, bytes + packed, into, size):
        r.failed = True
        return Key(b"", 0)
    string.bytes = into
    string.size = <uint32_t>size
    return string


cdef Key read_number(RdbReader* r, uint8_t kind) noexcept nogil:
    cdef char* into = allocate_string(r, 24)
    cdef uint64_t bits = read_little_endian(r, 1 << kind)
    cdef int64_t value = <int8_t>bits if kind == 0 else <int16_t>bits if kind == 1 else <int32_t>bits
    cdef Key string
    if into == NULL:
        return Key(b"", 0)
    string.bytes = into
    string.size = format_redis_integer(value, into)
    return string


cdef Key read_string(RdbReader* r) noexcept nogil:
    cdef uint8_t first = <uint8_t>read_little_endian(r, 1)
    cdef uint64_t size
    cdef Key string
    if first == 0xC3:
        return read_compressed(r)
    if 0xC0 <= first <= 0xC2:
        return read_number(r, first & 3)
    size = read_length_rest(r, first)
    string.bytes = <const char*>read_bytes(r, size)
    string.size = <uint32_t>size
    return string if string.bytes != NULL else Key(b"", 0)


# ------------------------------------------------------------------------------------------------------------- writing

cdef void write_bytes(RdbWriter* w, const void* bytes, uint64_t size) noexcept nogil:
    # The result becomes a `Key` or a listpack, whose sizes have 32 bits.
    w.out_of_memory = w.out_of_memory or w.bytes.size + size > UINT32_MAX or not w.bytes.append(bytes, size)


cdef void write_length(RdbWriter* w, uint64_t length) noexcept nogil:
    cdef uint8_t bytes[9]
    cdef uint64_t turned = byteswap64(length)
    if length < 64:
        bytes[0] = <uint8_t>length
        write_bytes(w, bytes, 1)
    elif length < 1 << 14:
        bytes[0] = <uint8_t>(0x40 | length >> 8)
        bytes[1] = <uint8_t>length
        write_bytes(w, bytes, 2)
    else:
        bytes[0] = 0x81
        memcpy(bytes + 1, &turned, 8)
        write_bytes(w, bytes, 9)


cdef void write_string(RdbWriter* w, Key bytes) noexcept nogil:
    write_length(w, bytes.size)
    write_bytes(w, bytes.bytes, bytes.size)


# ---------------------------------------------------------------------------------------------------------- for Python

def crc64(bytes data not None, uint64_t previous=0) -> int:
    """The RDB checksum of `data`. `previous` is the checksum of the preceding bytes."""
    return update_checksum(previous, data, len(data))


def decompress(bytes data not None, uint64_t size) -> bytes:
    """Decompress the LZF `data` into `size` bytes. Raises ValueError if it is corrupt."""
    cdef const uint8_t* begin = data
    cdef bytearray result
    if size <= 88 * <uint64_t>len(data):       # three compressed bytes yield at most 264
        result = bytearray(size)
        if lzf_decompress(begin, begin + len(data), result, size):
            return bytes(result)
    raise ValueError("a compressed string is damaged")


def sealed(bytes value not None) -> bytes:
    """A payload for RESTORE: an encoded value, followed by the version and the checksum."""
    cdef bytes versioned = value + PAYLOAD_VERSION.to_bytes(2, "little")
    return versioned + int(checksum(versioned, len(versioned))).to_bytes(8, "little")
