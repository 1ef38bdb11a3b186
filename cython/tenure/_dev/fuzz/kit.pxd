# Types and helpers shared by all fuzz targets. Thread-safe.
#
# A target feeds its input to a decoder, a parser or recovery, and checks invariants that must hold for any input. It returns
# null or a description of the violation, and frees all its memory. `accepted` counts the frames, requests or entries that the
# code under test accepted, so a test can distinguish a deep run from an immediate rejection.
#
# A resealer repairs the checksums of a mutated input, which would otherwise be rejected at once. It returns the new size.

from libc.stdint cimport uint32_t, uint64_t

ctypedef const char* (*Target)(const char* data, size_t size, uint64_t* accepted) noexcept nogil
ctypedef size_t (*Resealer)(char* data, size_t size, size_t limit, uint32_t seed) noexcept nogil

cdef enum:
    DIGEST_START = 0x1F0D3A7

# Reads numbers sequentially. Bytes past the end read as zero.
cdef struct Cursor:
    const char* at
    const char* end

cdef inline size_t bytes_left(const Cursor* cursor) noexcept nogil:
    return <size_t> (cursor.end - cursor.at)
