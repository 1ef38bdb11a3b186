"""Reads, merges and writes HyperLogLogs in Redis's dense and sparse encodings, and estimates their cardinality."""

from libc.math cimport INFINITY, llround, sqrt
from libc.string cimport memcmp, memcpy, memset, strlen

from tenure._core.literals cimport copy_literal


cdef extern from *:
    int __builtin_ctzll(unsigned long long word) noexcept nogil


cdef enum:
    INDEX_BITS = 14
    MAX_RANK = 64 - INDEX_BITS + 1
    MAX_SPARSE_BYTES = 3000     # a longer value uses the dense encoding
    MAX_SPARSE_RANK = 32

cdef uint64_t SEED = 0xADC83B19
cdef double ALPHA = 0.721347520444481703680     # 1 / (2 ln 2)


cdef bint is_sketch(Key value) noexcept nogil:
    if value.size < SKETCH_HEADER_BYTES or memcmp(value.bytes, b"HYLL", strlen(b"HYLL")) != 0:
        return False
    return value.bytes[4] == 1 or (value.bytes[4] == 0 and value.size == DENSE_BYTES)


# ------------------------------------------------------------------------------------------------------------- hashing

cdef uint64_t murmur_hash64a(Key thing) noexcept nogil:
    """MurmurHash64A, the variant of MurmurHash2 for 64-bit machines (A. Appleby)."""
    cdef uint64_t factor = <uint64_t>0xC6A4A7935BD1E995, word, hash_ = SEED ^ thing.size * factor
    cdef const char* at = thing.bytes
    cdef uint32_t left = thing.size
    while left >= 8:
        memcpy(&word, at, 8)
        word *= factor
        word = (word ^ word >> 47) * factor
        hash_ = (hash_ ^ word) * factor
        at += 8
        left -= 8
    if left:
        word = 0
        memcpy(&word, at, left)
        hash_ = (hash_ ^ word) * factor
    hash_ = (hash_ ^ hash_ >> 47) * factor
    return hash_ ^ hash_ >> 47


cdef uint32_t hash_to_register(Key thing, uint8_t* rank) noexcept nogil:
    cdef uint64_t hash_ = murmur_hash64a(thing)
    rank[0] = <uint8_t>(__builtin_ctzll(hash_ >> INDEX_BITS | <uint64_t>1 << (64 - INDEX_BITS)) + 1)
    return <uint32_t>(hash_ % REGISTER_COUNT)


# ------------------------------------------------------------------------------------------------------------- reading

cdef void merge_dense(uint8_t* registers, const uint8_t* bytes) noexcept nogil:
    """Three bytes hold four registers."""
    cdef uint32_t i, word, k
    for i in range(0, <uint32_t>REGISTER_COUNT, 4):
        word = bytes[0] | <uint32_t>bytes[1] << 8 | <uint32_t>bytes[2] << 16
        for k in range(4):
            registers[i + k] = max(registers[i + k], <uint8_t>(word >> (6 * k) & 63))
        bytes += 3


cdef bint merge_sparse(uint8_t* registers, const uint8_t* bytes, uint32_t size) noexcept nogil:
    cdef uint32_t at = 0, i = 0, count, _k
    cdef uint8_t code, rank
    while at < size:
        code = bytes[at]
        rank = 0
        count = (code & 63) + 1
        if code & 0x80:
            rank = (code >> 2 & 31) + 1
            count = (code & 3) + 1
        elif code & 0x40:
            at += 1
            if at == size:
                return False
            count = (<uint32_t>(code & 63) << 8 | bytes[at]) + 1
        at += 1
        if i + count > REGISTER_COUNT:
            return False
        for _k in range(count):
            registers[i] = max(registers[i], rank)
            i += 1
    return i == REGISTER_COUNT


cdef bint hyperloglog_merge(uint8_t* registers, Key value) noexcept nogil:
    cdef const uint8_t* bytes = <const uint8_t*>value.bytes + SKETCH_HEADER_BYTES
    if not is_dense(value):
        return merge_sparse(registers, bytes, value.size - SKETCH_HEADER_BYTES)
    merge_dense(registers, bytes)
    return True


# ------------------------------------------------------------------------------------------------------------ counting

cdef double sigma(double x) noexcept nogil:
    cdef double weight = 1, total = x, before = -1
    if x == 1:
        return INFINITY
    while total != before:
        x *= x
        before = total
        total += x * weight
        weight += weight
    return total


cdef double tau(double x) noexcept nogil:
    cdef double weight = 1, total = 1 - x, before = -1
    if x == 0 or x == 1:
        return 0
    while total != before:
        x = sqrt(x)
        before = total
        weight *= 0.5
        total -= (1 - x) * (1 - x) * weight
    return total / 3


cdef uint64_t hyperloglog_estimate(const uint8_t* registers) noexcept nogil:
    cdef uint32_t counts[64]
    cdef double all = REGISTER_COUNT, z
    cdef uint32_t i
    memset(counts, 0, sizeof(counts))
    for i in range(<uint32_t>REGISTER_COUNT):
        counts[registers[i]] += 1
    z = all * tau((all - counts[MAX_RANK]) / all)
    i = MAX_RANK - 1
    while i:
        z = (z + counts[i]) * 0.5
        i -= 1
    z += all * sigma(counts[0] / all)
    return <uint64_t>llround(ALPHA * all * all / z)


# ------------------------------------------------------------------------------------------------------------- writing

cdef void write_sketch_header(Vec[char]* into, bint dense) noexcept nogil:
    cdef char head[SKETCH_HEADER_BYTES]
    memset(head, 0, sizeof(head))
    copy_literal(head, b"HYLL")
    head[4] = 0 if dense else 1
    head[15] = <char>0x80       # marks the cached count as invalid
    into.size = 0
    into.put(head, sizeof(head))


cdef void hyperloglog_pack_group(const uint8_t* registers, uint32_t group, char* into) noexcept nogil:
    cdef const uint8_t* four = registers + 4 * group
    cdef uint32_t word = four[0] | <uint32_t>four[1] << 6 | <uint32_t>four[2] << 12 | <uint32_t>four[3] << 18
    memcpy(into, &word, 3)


cdef void write_dense(const uint8_t* registers, Vec[char]* into) noexcept nogil:
    cdef uint32_t i
    cdef char group[3]
    write_sketch_header(into, True)
    for i in range(<uint32_t>REGISTER_COUNT // 4):
        hyperloglog_pack_group(registers, i, group)
        into.put(group, sizeof(group))


cdef bint write_sparse(const uint8_t* registers, Vec[char]* into) noexcept nogil:
    """Write the sparse encoding. Returns False if it would be too long, or if a register exceeds MAX_SPARSE_RANK."""
    cdef uint32_t i = 0, count, most
    cdef uint8_t rank
    write_sketch_header(into, False)
    while i < REGISTER_COUNT:
        rank = registers[i]
        most = 4 if rank else REGISTER_COUNT
        count = 1
        while count < most and i + count < REGISTER_COUNT and registers[i + count] == rank:
            count += 1
        if rank > MAX_SPARSE_RANK or into.size + 2 > MAX_SPARSE_BYTES:
            return False
        if rank:
            into.put_byte(<char>(0x80 | (rank - 1) << 2 | (count - 1)))
        else:
            if count > 64:
                into.put_byte(<char>(0x40 | (count - 1) >> 8))
            into.put_byte(<char>(count - 1))
        i += count
    return True


cdef bint hyperloglog_write(const uint8_t* registers, Vec[char]* into) noexcept nogil:
    if not into.reserve(DENSE_BYTES + 1):
        return False
    if not write_sparse(registers, into):
        write_dense(registers, into)
    return not into.failed
