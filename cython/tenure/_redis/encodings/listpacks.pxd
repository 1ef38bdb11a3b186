# Redis's listpack: a packed sequence of short strings and numbers.
#
#     listpack   size u32, count u16, elements, FF
#     element    0nnnnnnn; 10llllll bytes; 110nnnnn n8; 1110llll l8 bytes; F0 l32 bytes; F1 n16; F2 n24; F3 n32; F4 n64
#                followed by its size, for reading backwards

from libc.stdint cimport int64_t

from tenure._store.tree.compiled cimport Key

cdef struct ListpackItem:
    Key bytes                   # null if the element is an integer
    int64_t number
    char text[24]               # the integer as text, filled in by `listpack_bytes`

cdef void listpack_begin(RdbReader* r, Key bytes) noexcept nogil
cdef bint listpack_next(RdbReader* r, ListpackItem* item) noexcept nogil  # False at the end, or if the listpack is corrupt
cdef int64_t listpack_next_number(RdbReader* r) noexcept nogil            # the next element, which must be a number
cdef Key listpack_bytes(ListpackItem* item) noexcept nogil                # valid until the item is moved
