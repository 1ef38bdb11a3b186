"""Lets a short input stand for long strings and many elements. Pure; any thread.

One byte, a *code*, chooses a length or a count near a threshold. In entries and dumps, these abbreviations are expanded:

    n FA code ...           a string of n bytes (codec.pxd) that begins with FA is padded to the code's length
    FB FB code n ...        the next n bytes are repeated, each time with a serial number for FC FC
    FB FD code n ...        the same, after the count as a number
"""

from libc.stdint cimport uint8_t, uint32_t

from tenure._core.vec cimport Vec

cdef enum:
    MAX_EXPANDED_BYTES = 6 << 20    # for one input; the rest of it is ignored

cdef size_t length_of(uint8_t code) noexcept nogil
cdef uint32_t count_of(uint8_t code) noexcept nogil
# Appends the bytes, padded to at least `length`. False: the output would be too long.
cdef bint append_padded(Vec[char]* out, const char* bytes, size_t size, size_t length) noexcept nogil
cdef bint expand(Vec[char]* out, const char* data, size_t size) noexcept nogil
# A `Resealer` that sometimes makes every occurrence of one string long.
cdef size_t stretch_string(char* data, size_t size, size_t limit, uint32_t seed) noexcept nogil
