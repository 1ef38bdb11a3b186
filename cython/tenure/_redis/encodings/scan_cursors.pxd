"""Scan cursors: the numbers that tell a scan at which key to continue.

Redis promises that a full scan returns whatever was there all the time. A tree is ordered by keys of any length and a
client gives back 63 bits, so the number names the key that comes next, by

    digest u39, rank u24 (the lowest bits of how many keys were before it)

This process remembers the key of each number that it gave out lately, which works even if the key has been deleted. On
another member, or later, the key is looked for around its rank. If it is nowhere there, the scan starts again: it
returns things twice, as Redis allows, and leaves nothing out.
"""

from libc.stdint cimport uint32_t, uint64_t

from tenure._store.tree.node cimport Key
from tenure._store.tree.tree cimport Cursor

cdef uint64_t scan_cursor(const char* base, uint32_t root, Key key) noexcept nogil
# Seeks to the cursor's key, but not before `begin`. Cursor 0, or one that cannot be found, seeks to the first key from
# `begin` on. `shape`: what a key in this tree is (`node.pxd`).
cdef void scan_seek(
    Cursor* cursor, const char* base, uint32_t root, uint32_t shape, uint64_t name, Key begin) noexcept nogil
