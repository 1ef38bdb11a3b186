"""Compaction: keeps the resident memory of a store near its limit, although a few survivors occupy slabs of other sizes.

    resident memory is above the limit, and its free part has grown
      -> a sweep over the slabs returns their free pages
      -> if much is still free within pages, a second sweep lets the sparse slabs drain
      -> relocation.pxd moves their blocks, a step with each entry
      -> once the originals are freed, a sweep takes the remaining draining slabs into use again

A store below its limit does none of this. See docs/internals/design/0004-memory-in-the-long-run.md. The writer only.
"""

from libc.stdint cimport uint32_t, uint64_t

from tenure._store.state.relocation cimport Relocation
from tenure._store.tree.versions cimport Versions

cdef struct Compaction:
    uint64_t least_free_bytes   # resident but not in use: the minimum since the last sweep
    uint32_t next_slab          # of the sweep; 0: there is none
    bint drains                 # this is the second sweep
    uint64_t sparse_bytes       # what relocation would gain, as far as the sweep has come
    bint relocates
    Relocation relocation
    uint64_t changes            # `changes_made` after the last step
    uint64_t oldest_hold        # its version at the last step
    uint64_t moved_before_hold  # ... and the bytes that were moved before it became the oldest
    uint64_t relocated_version  # the head's when relocation ended, until the next sweep; else 0


# A bounded step of sweeping, if one is due. True: there is more to do.
cdef bint compaction_sweep(Compaction* c, Versions* v, uint64_t limit_bytes) noexcept nogil
# While `relocates`, just before the head is sealed: a step in proportion to the entry's own work. The originals count as in
# use until they are freed, so nothing is moved close to `full_bytes`, where writes would be refused.
cdef void compaction_relocate(Compaction* c, Versions* v, uint64_t full_bytes) noexcept nogil
