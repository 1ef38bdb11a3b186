# A slab: 1 MiB of a space's addresses, for blocks of one size. Only the space's own thread uses the slab.
#
# Free blocks are linked through their first bytes. A page without a block in use can be returned to the system, and is then
# a *hole*, which cannot store such a link:
#
#     a block below `high_water` is in use, or is on the free list, or overlaps a hole: exactly one of the three
#
# A *large block* is too large to share a slab, and takes one or more whole slabs.

from libc.stdint cimport uint8_t, uint32_t, uint64_t

cdef enum:
    SLAB_BYTES = 1 << 20
    PAGE_BYTES = 4096               # holes and large blocks are multiples of this size; the system's pages may be larger

cdef struct Slab:
    uint32_t first_free         # offset of the first free block, which links to the next; 0 = none
    uint32_t high_water         # high-water mark: no block has been allocated beyond this many bytes of the slab
    uint32_t used               # blocks in use; if the slab is part of one large block, the number of slabs in that block
    # The index of the next slab in the same list (`Space.partial_slabs` or `Space.empty_slabs`); 0 = none.
    uint32_t next
    uint32_t previous
    uint32_t touched_bytes      # at most the first `touched_bytes` bytes of the slab are backed by memory
    uint32_t hole_bytes
    # The size class of the slab's blocks; 0 = the slab is free, or part of one large block. An empty slab keeps a nonzero
    # class until its memory is returned to the system.
    uint8_t size_class
    uint8_t is_listed
    uint8_t draining            # nothing is allocated from the slab, because compaction is moving its blocks out
    uint64_t holes[4]           # a bit for each page, set if the page is a hole (was returned to the system)


cdef inline uint64_t slab_resident_bytes(const Slab* slab) noexcept nogil:
    return slab.touched_bytes - slab.hole_bytes
