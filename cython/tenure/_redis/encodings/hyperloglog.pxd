# HyperLogLog: estimates the number of distinct elements from 16384 registers of 6 bits, within about 0.8 percent.
#
# The value is a string in Redis's format, so it can be copied to and from Redis:
#
#     "HYLL", encoding u8 (0 dense, 1 sparse), 3 bytes unused, the cached count u64 (highest bit set: invalid)
#
#     dense      the registers, the lowest bits first
#     sparse     runs: 00nnnnnn, n + 1 zeros; 01nnnnnn nnnnnnnn, the same; 1vvvvvnn, n + 1 times v + 1
#
# An element's hash selects a register, which keeps the longest run of zeros seen in the rest of the hash. The estimator is
# O. Ertl's (New cardinality estimation algorithms for HyperLogLog sketches, 2017). The cached count is never used here,
# because updating it would turn every read into a write.

from libc.stdint cimport uint8_t, uint32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._store.tree.compiled cimport Key

cdef enum:
    REGISTER_COUNT = 16384
    SKETCH_HEADER_BYTES = 16
    DENSE_BYTES = SKETCH_HEADER_BYTES + REGISTER_COUNT * 6 // 8

cdef bint is_sketch(Key value) noexcept nogil
cdef inline bint is_dense(Key value) noexcept nogil:
    return value.bytes[4] == 0

cdef inline bint has_cached_count(Key value) noexcept nogil:
    """Whether the cached count is valid. Code that changes a register must invalidate it."""
    return not value.bytes[15] & 0x80

# Raises each register to at least its value in the HyperLogLog string `value`. Returns False if the string is corrupt.
cdef bint hyperloglog_merge(uint8_t* registers, Key value) noexcept nogil
cdef uint64_t hyperloglog_estimate(const uint8_t* registers) noexcept nogil
# Computes an element's register and the value that it sets there.
cdef uint32_t hash_to_register(Key thing, uint8_t* rank) noexcept nogil
# Packs four registers into their three bytes of the dense encoding. These bytes belong at SKETCH_HEADER_BYTES + 3 * group.
cdef void hyperloglog_pack_group(const uint8_t* registers, uint32_t group, char* into) noexcept nogil
# Encodes the registers as a string: sparse if that is short enough, otherwise dense. Returns False if out of memory.
cdef bint hyperloglog_write(const uint8_t* registers, Vec[char]* into) noexcept nogil
