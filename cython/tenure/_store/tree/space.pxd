"""The space: the memory region that holds all of a store's data, and its allocator.

It is one reserved address range. References into it are *offsets*, never pointers: 32 bits, in multiples of 16
bytes. They take half the room, and are valid in every process that maps the space. Offset 0 is null.

    address of an offset p = base + 16 p

Blocks come from slabs of 1 MiB, each for one block size; a larger block takes whole slabs, and counts by its pages.
`space_tidy` returns empty slabs to the system, at about 0.2 ms each. Freeing a block requires its size.

One thread allocates and frees. A second thread can build concurrently with its own lists in the same range
(`space_new_sibling`) until the two are merged. Only `space_ready` can fail. After it succeeds, the requested bytes are
available in blocks of any size, so a change that has begun always completes.
"""

from libc.stdint cimport uint32_t, uint64_t

from tenure._store.tree.slab cimport SLAB_BYTES, Slab


cdef extern from "tenure/_store/tree/space.hpp" namespace "tenure" nogil:
    void fetch(const void* at) noexcept
    void fetch_to_write(const void* at) noexcept
    uint64_t swapped64(uint64_t x) noexcept
    int highest_bit(uint64_t x) noexcept
    cdef cppclass SlabLock:
        void lock() noexcept
        void unlock() noexcept


cdef enum:
    EVEN_BYTES = 1024               # up to here sizes grow by 16
    SIZES = 137                     # of blocks that share a slab
    LARGEST_SHARED = (1 << 19) + 16

cdef struct Region:
    # The addresses, and which slabs are taken.
    char* base
    int fd                          # of the memory as a file; -1 = this process's own
    uint32_t slabs_count            # the number of slabs in the address range
    uint32_t slabs_cut              # slabs that were ever used; the rest is untouched
    uint32_t slabs_free             # below `slabs_cut`
    uint32_t search_from            # no slab below it is free
    Slab* slabs
    SlabLock lock                   # of the four fields above, for the few instructions that find or drop slabs
    uint32_t spaces                 # the number of spaces that share it; also under the lock

cdef struct Space:
    char* base                      # the region's
    Slab* slabs
    Region* region
    uint32_t partial_slabs[SIZES]   # head of the list of slabs, by size; 0: of the draining slabs of all sizes
    uint32_t emptied                # head of the list of empty slabs, which may be returned to the system or reused
    uint64_t in_use                 # bytes handed out, in full blocks
    uint64_t taken                  # blocks that it has ever handed out
    uint64_t given                  # blocks that were ever freed
    uint64_t limit                  # `in_use` does not grow beyond it; by space_ready
    uint64_t resident               # about the memory of its slabs, with their free blocks, and without the emptied slabs
    uint64_t addresses              # the bytes of the slabs that `space_ready` lets it take
    uint64_t unusable               # addresses at the ends of its slabs, where no block fits


cdef inline void* space_at(const char* base, uint32_t offset) noexcept nogil:
    return <void*>(base + (<uint64_t>offset << 4))


cdef inline uint32_t space_offset(const char* base, const void* at) noexcept nogil:
    return <uint32_t>((<const char*>at - base) >> 4)


# `shared`: memory that other processes could map. Null if no addresses can be reserved. `limit`: bytes; 0 = as many
# as there are addresses.
cdef Space* space_new(uint64_t limit, bint shared) noexcept nogil
cdef void space_free(Space* space) noexcept nogil       # with its last space the region goes, and everything in it
# In a forked child that did not inherit the mapping: closes its file, which would keep the memory after the parent's end.
cdef void space_disown(Space* space) noexcept nogil
# Another space of the same region, for one other thread; null without memory.
cdef Space* space_new_sibling(Space* space) noexcept nogil
# Merges `other` into `space` and frees it. Neither may be in use.
cdef void space_merge(Space* space, Space* other) noexcept nogil
# Whether `bytes` more can certainly be taken, by blocks of at most `bytes` each.
cdef bint space_ready(const Space* space, uint64_t bytes) noexcept nogil
# Allocates a block of at least `bytes`. Call space_ready first.
cdef void* space_take(Space* space, uint64_t bytes) noexcept nogil
cdef void space_give(Space* space, void* block, uint64_t bytes) noexcept nogil
# Returns the memory of up to `limit` empty slabs to the system. True if there are more.
cdef bint space_tidy(Space* space, uint32_t limit) noexcept nogil
# The memory that a block of `bytes` really takes.
cdef uint64_t space_allocated_bytes(uint64_t bytes) noexcept nogil

# ---- for compaction.pxd

# The first slab from `number` on that has free blocks, or 0. Always 0 while there is a sibling, whose slabs are among them.
cdef uint32_t space_next_partial(Space* space, uint32_t number) noexcept nogil
# The next three take such a slab.
cdef uint64_t space_block_bytes(const Slab* slab) noexcept nogil
cdef void space_return_pages(Space* space, uint32_t number) noexcept nogil      # an empty slab then is no longer `listed`
cdef void space_set_draining(Space* space, uint32_t number, bint draining) noexcept nogil


cdef inline bint space_is_draining(const Space* space, const void* block) noexcept nogil:
    return space.slabs[<uint64_t>(<const char*>block - space.base) // SLAB_BYTES].draining


cdef inline uint64_t allocated_bytes(uint64_t bytes) noexcept nogil:
    """`space_allocated_bytes` for a block that is not empty, without a call if it is small."""
    return (bytes + 15) & ~<uint64_t>15 if bytes <= EVEN_BYTES else space_allocated_bytes(bytes)
