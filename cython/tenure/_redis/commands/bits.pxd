# Bit operations that other families of commands use.

from libc.stdint cimport uint8_t, uint64_t

from tenure._store.tree.compiled cimport Key

cdef inline bint bit_at(Key value, uint64_t at) noexcept nogil:
    return at // 8 < value.size and <uint8_t>value.bytes[at // 8] >> (7 - at % 8) & 1
