"""A small collection as the value of one item: its elements one after the other, in order.

    packed     digest u64 (sum over the elements), count u16, count times: key size, value size (each 1 byte, or 0xFF and
    a u16), key, value

The key of an element has the 8 bytes in front that it would have in a tree, if any, and the order is that of keys with them.
"""

from libc.stdint cimport uint16_t, uint32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._store.tree.node cimport Key

cdef enum:
    PACKED_HEAD = 10
    MAX_PACKED = 64             # elements
    PACKED_BYTES = 1024         # of the whole value

cdef struct Packed:
    const char* bytes
    uint32_t size

cdef struct ElementSpan:
    # One element.
    uint32_t at                 # where it begins
    uint32_t key_at
    uint32_t key_size
    uint32_t value_size         # the value follows the key

cdef uint16_t packed_count(const char* bytes) noexcept nogil
cdef uint64_t packed_digest(const char* bytes) noexcept nogil
# The element that begins at `at`; the next one begins at `packed_next`.
cdef ElementSpan packed_at(const char* bytes, uint32_t at) noexcept nogil
cdef inline uint32_t packed_next(const ElementSpan* span) noexcept nogil:
    return span.key_at + span.key_size + span.value_size
# Finds the element whose key, without its first `cut` bytes, is `key`. False if there is none.
cdef bint packed_find(const char* bytes, Key key, uint32_t cut, ElementSpan* span) noexcept nogil
# Writes a packed value into `out` (cleared): `source` (may be empty: size 0) without the element at `without` (null: all
# of them), and with a new one in its place in the order (null: none). `digest` is the new sum. False: without memory.
cdef bint packed_change(
    Vec[char]* out, const char* source, uint32_t source_size, const ElementSpan* without, const Key* key, const char* value,
    uint32_t value_size, uint64_t digest) noexcept nogil
