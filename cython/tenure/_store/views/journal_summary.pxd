# A *summary* replaces an atomic write that is too large for the journal. It lists the changed keys, truncated.
#
#     summary    RECORD_SUMMARY u8, the truncation length u8, then the keys as strings (tree/codec.pxd), unordered
#
# A watcher whose range has none of these keys continues. A watcher whose range may have one has missed a change.

from libc.stdint cimport uint64_t

cdef enum:
    RECORD_SUMMARY = 0x80       # the first byte of a summary, which tells it apart from a recorded log entry
    MAX_SUMMARY_BYTES = 1 << 18

# Returns the size of the effects of the atomic write that begins at `at`, or 0 if the effects are corrupt.
# `is_watched` receives whether the effects may change a string of database 0.
cdef uint64_t atomic_write_bytes(const char* at, const char* end, bint* is_watched) noexcept nogil
