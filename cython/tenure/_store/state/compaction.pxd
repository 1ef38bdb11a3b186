# Compaction: keeps the resident memory of a store near its limit when the sizes of its values drift.
#
# A slab serves one block size, so a few surviving blocks can keep many slabs of a former size resident. The steps are:
#
#     resident memory is above the limit, and its free part has grown
#       -> a sweep over the slabs returns their free pages
#       -> if pages still have much free space, a second sweep marks the sparse slabs as *draining*: they get no new blocks
#       -> relocation.pxd moves their blocks, one step per log entry
#       -> once the originals are freed, a sweep returns the remaining draining slabs to use
#
# A store below its limit does none of this. See docs/internals/design/0004-memory-in-the-long-run.md.
# Only the store's writer calls these functions.
#
# A *sweep* is one pass over the slabs that have free blocks.

from libc.stdint cimport uint32_t, uint64_t

cdef struct Compaction:
    uint64_t min_free_bytes     # the smallest amount of resident but unused memory since the last sweep
    uint32_t next_slab          # the slab at which the sweep continues; 0 if no sweep is running
    bint is_draining            # the running sweep is the second one, which marks slabs as draining
    uint64_t sparse_bytes       # the free bytes of the sparse slabs swept so far: what relocation would gain
    bint is_relocating
    Relocation relocation
    uint64_t last_change_count  # the value of `block_change_count` (tree/versions.pxd) after the last step of relocation
    uint64_t oldest_hold        # the oldest version that a slow reader kept, as of the last step of relocation
    # `relocation.moved_bytes` as of when `oldest_hold` was last set. Bytes moved since then count against the allowance
    # in `movable_bytes`.
    uint64_t moved_before_hold
    # The head's version when relocation ended. A sweep is due once no reader needs an older version. Reset to 0 when
    # the next sweep begins.
    uint64_t relocated_version
