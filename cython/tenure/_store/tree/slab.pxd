"""A slab: 1 MiB of a space's addresses, for blocks of one size. Only the thread of its space uses it.

Free blocks are linked through their first bytes. A page without a block in use can be returned to the system, and is then
a *hole*, which keeps no link:

    a block below `cut` is in use, or is on the free list, or overlaps a hole: exactly one of the three
"""

from libc.stdint cimport uint32_t, uint64_t, uint8_t

cdef enum:
    SLAB_BYTES = 1 << 20
    PAGE_BYTES = 4096               # the unit of holes and of large blocks; the system's pages may be larger

cdef struct Slab:
    uint32_t free                   # offset of a free block, which names the next; 0 = none
    uint32_t cut                    # bytes of the slab that were ever handed out
    uint32_t used                   # blocks in use; of slabs that one block takes, how many
    uint32_t next                   # in its list; 0 = none
    uint32_t previous
    uint32_t touched                # no byte beyond this offset has memory
    uint32_t hole_bytes
    uint8_t size                    # its size class (emptied: any of them); 0 = free, or taken as a whole
    uint8_t listed
    uint8_t draining                # it hands out nothing, because its blocks are to be moved
    uint64_t holes[4]               # a bit for each page


cdef inline uint64_t slab_resident_bytes(const Slab* slab) noexcept nogil:
    return slab.touched - slab.hole_bytes


# These take the space's first address and the slab's number. `shared`: the memory is a file's.

# Returns the memory beyond the first `kept_bytes` to the system.
cdef void slab_return_tail(Slab* slab, char* base, uint32_t number, uint32_t kept_bytes, bint shared) noexcept nogil
# Returns all pages without a block in use to the system.
cdef void slab_make_holes(Slab* slab, char* base, uint32_t number, uint32_t block_bytes, bint shared) noexcept nogil
# Closes as much of the first hole as one block needs, so that the free list is not empty.
cdef void slab_fill_hole(Slab* slab, char* base, uint32_t number, uint32_t block_bytes) noexcept nogil
