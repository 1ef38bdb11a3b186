"""What the journal keeps of an entry that is too large for it: the beginnings of the keys that the entry changed.

    summary    SUMMARY u8, the length u8 at which keys were cut, then the keys as strings (codec.pxd), in no order

A watcher of other keys goes on. One whose range may be affected has missed something.
"""

from libc.stdint cimport uint64_t

from tenure._store.node cimport Key

cdef enum:
    SUMMARY = 0x80              # in place of the format of an entry
    SUMMARY_BYTES = 1 << 18

# Writes at most SUMMARY_BYTES, and returns how many. 0: the entry replaces a whole database.
cdef uint64_t summarise(const char* entry, uint64_t size, char* into) noexcept nogil
# Whether a key with first <= key < end may have changed. An `end` with null bytes is no bound.
cdef bint summary_touches(const char* summary, uint64_t size, Key first, Key end) noexcept nogil
