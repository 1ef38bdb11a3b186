# The types and helpers that all fuzz targets share. Pure; any thread.
#
# A target is a function of bytes. It feeds them to decoders, parsers or recovery and checks what must hold whatever the bytes
# are; its answer is null, or the invariant that did not hold. It gives back all memory that it took. `accepted` counts what the
# code under test accepted (frames, requests, entries, ...), so that a test can tell a deep run from an immediate refusal.
#
# A resealer repairs the checksums of mutated bytes, which would otherwise all be rejected at once. It returns the new
# size.

from libc.stdint cimport uint32_t, uint64_t

ctypedef const char* (*Target)(const char* data, size_t size, uint64_t* accepted) noexcept nogil
ctypedef size_t (*Resealer)(char* data, size_t size, size_t limit, uint32_t seed) noexcept nogil

cdef enum:
    DIGEST_START = 0x1F0D3A7

# Reads numbers off the front; what is not there reads as zero.
cdef struct Cursor:
    const char* at
    const char* end

cdef inline size_t left(const Cursor* cursor) noexcept nogil:
    return <size_t> (cursor.end - cursor.at)
