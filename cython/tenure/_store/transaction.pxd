"""Optimistic transactions: a client's reads from a committed state and its writes, validated on the leader.

    request    language u8 = 2, then numbers and strings (codec.pxd):
               database, version of the state that was read,
               how many keys were read, each: key, whether it was there (0, 1)
               how many ranges, each: first key, how far (0 = to the end, 1 = up to the key that follows), its live keys
               how many writes, each: key, what becomes of it (0 = it goes, 1 = the value that follows),
                                      then, of a value, for how many milliseconds (0 = for ever)
    answer     TransactionAnswer u8, then the version that it made or 0; of ANSWER_CHANGED which of what was read,
               from 0, keys first

Everything is written if nothing that was read has changed since; else nothing is. A key has changed when the version that last
touched it is a later one, so a request need not repeat what it has seen. A version of a committed state names the same state
on all members for ever. A swap of the database changes all its keys (swaps.pxd).

A key that expires counts as changed, but its later removal does not. Processes of earlier releases include expired keys in a
range's count. That count is never too low, so it can only cause a needless conflict.
"""

from libc.stdint cimport uint32_t, uint64_t

from tenure._store.tree.codec cimport Reader
from tenure._store.tree.node cimport Root

cdef enum TransactionAnswer:
    ANSWER_DONE = 0
    ANSWER_CHANGED = 1          # something that was read is not what it was
    ANSWER_FULL = 2             # there is no room

# Parses a request's reads, from the version to the last range, and counts those that are unchanged in a state, up to the
# first that has `changed`. Keys that have expired by that state's time count as absent.
cdef uint64_t count_unchanged(const char* base, const Root* root, uint32_t database, Reader* r, bint* changed) noexcept nogil
