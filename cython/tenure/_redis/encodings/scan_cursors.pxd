# Scan cursors: the numbers that tell a scan at which key to continue.
#
# Redis promises that a full scan returns every key that existed throughout the scan. A tree is ordered by keys of any
# length, but a cursor has only 63 bits. So a cursor identifies the next key by its digest and its rank:
#
#     digest u39, rank u24 (the lowest bits of the number of keys before that key)
#
# A process caches the keys of the cursors that it issued recently. A cached cursor works even if its key has been deleted.
# On another member, or after the cache has dropped the cursor, the scan searches for the key around its rank. If the search
# fails, the scan starts again: it returns some keys twice, as Redis allows, and omits none.

from libc.stdint cimport uint32_t, uint64_t

from tenure._store.tree.compiled cimport Cursor, Key

cdef uint64_t make_scan_cursor(const char* base, uint32_t root, Key key) noexcept nogil
# Seeks to the key of the scan cursor `name`, but not before `begin`. Cursor 0, or one that cannot be found, seeks to the
# first key from `begin` on. `shape` is the layout of this tree's keys (`node.pxd`).
cdef void scan_seek(
    Cursor* cursor, const char* base, uint32_t root, uint32_t shape, uint64_t name, Key begin) noexcept nogil
