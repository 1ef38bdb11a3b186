"""What the journal keeps of an atomic write that is too large for it: the beginnings of the keys that it changed.

    summary    SUMMARY u8, the length u8 at which keys were cut, then the keys as strings (codec.pxd), in no order

A watcher of other keys goes on. One whose range may be affected has missed something.
"""

from libc.stdint cimport uint64_t

from tenure._store.tree.node cimport Key
from tenure._store.views.prefix_filter cimport PrefixFilter

cdef enum:
    SUMMARY = 0x80              # in place of the format of an entry
    SUMMARY_BYTES = 1 << 18

# The size of the effects of the atomic write that begins at `at`. 0: they are damaged.
# `is_watched`: whether they may change a string of database 0.
cdef uint64_t atomic_write_bytes(const char* at, const char* end, bint* is_watched) noexcept nogil
# Writes at most SUMMARY_BYTES, and returns how many. 0: the effects replace all of database 0.
cdef uint64_t summarise(const char* effects, uint64_t size, char* into) noexcept nogil
# Whether a key with first <= key < end may have changed. An `end` with null bytes is no bound.
cdef bint summary_touches(const char* summary, uint64_t size, Key first, Key end) noexcept nogil
# Whether these effects may concern a watcher of a prefix in `f`.
cdef bint effects_match(const char* at, const char* end, const PrefixFilter* f) noexcept nogil
