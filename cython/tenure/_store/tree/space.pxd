# The space: the memory region that holds all of a store's data, and its allocator.
#
# The space is one reserved address range. References into it are *offsets*, never pointers: 32 bits, in multiples of 16
# bytes. Offsets are half the size of pointers, and are valid in every process that maps the space. Offset 0 is null.
#
#     address of an offset p = base + 16 p
#
# Blocks come from slabs of 1 MiB, each for one block size; a block above 512 KiB takes whole slabs, but only
# its pages count as memory in use.
# `space_release_empty_slabs` returns empty slabs to the system, at about 0.2 ms each. Freeing a block requires its size.
#
# One thread allocates and frees. A second thread can allocate concurrently from a *sibling*: a second space with its own
# slabs in the same address range (`space_new_sibling`), until the two spaces are merged. Only `space_can_allocate` can
# fail. After that call succeeds, the requested bytes are available in blocks of any size, so a change that has begun always
# completes.
#
# A *draining* slab gets no new blocks, because compaction is moving its blocks out (`state/compaction.pxd`).

from libc.stdint cimport uint32_t, uint64_t


cdef extern from "tenure/_store/tree/space.hpp" namespace "tenure" nogil:
    void prefetch(const void* at) noexcept
    void prefetch_for_write(const void* at) noexcept
    uint64_t byteswap64(uint64_t x) noexcept
    int highest_bit(uint64_t x) noexcept
    cdef cppclass SlabLock:
        void lock() noexcept
        void unlock() noexcept


cdef enum:
    MAX_SMALL_BLOCK_BYTES = 1024    # up to this size, the size classes are 16 bytes apart
    SIZE_CLASS_COUNT = 137          # blocks that share a slab have the size classes 1 to SIZE_CLASS_COUNT - 1
    MAX_SLAB_BLOCK_BYTES = (1 << 19) + 16

cdef struct Region:
    # The reserved address range, and which of its slabs are taken. Sibling spaces share one region.
    char* base
    int fd                          # the in-memory file behind the range; -1 = the memory is private to this process
    uint32_t slabs_count            # the number of slabs in the address range
    uint32_t slabs_high_water       # high-water mark: the slabs from this index on were never used
    uint32_t slabs_free             # the number of free slabs below `slabs_high_water`
    uint32_t search_from            # no slab below this number is free
    Slab* slabs
    # Guards `slabs_high_water`, `slabs_free`, `search_from`, and which of `slabs` are free. Held only to find or release slabs.
    SlabLock lock
    uint32_t space_count            # the number of spaces that share the region; also guarded by the lock

cdef struct Space:
    char* base                      # a copy of `region.base`
    Slab* slabs
    Region* region
    # For each size class, the first slab in the list of slabs with free blocks. There is no class 0: index 0 lists the
    # draining slabs, which compaction is emptying.
    uint32_t partial_slabs[SIZE_CLASS_COUNT]
    uint32_t empty_slabs            # head of the list of empty slabs, which may be returned to the system or reused
    uint64_t used_bytes             # bytes allocated, with each block rounded up as by `space_allocated_bytes`
    uint64_t allocations            # the number of blocks that were ever allocated
    uint64_t frees                  # the number of blocks that were ever freed
    uint64_t limit                  # the upper bound on `used_bytes`, which `space_can_allocate` enforces
    uint64_t resident_bytes         # estimated resident memory of the slabs, including free blocks, excluding emptied slabs
    uint64_t address_space_bytes    # the bytes of address space that `space_can_allocate` allows this space to take
    uint64_t unusable_bytes         # bytes of address space that are wasted at the ends of slabs, where no block fits


cdef inline void* space_at(const char* base, uint32_t offset) noexcept nogil:
    return <void*>(base + (<uint64_t>offset << 4))


cdef inline uint32_t space_offset(const char* base, const void* at) noexcept nogil:
    return <uint32_t>((<const char*>at - base) >> 4)


# Creates a space. `limit` bounds the bytes in use; 0 = only the address range bounds them. With `shared`, other processes
# can map the memory. Returns null if no addresses can be reserved.
cdef Space* space_new(uint64_t limit, bint shared) noexcept nogil
cdef void space_free(Space* space) noexcept nogil       # freeing a region's last space unmaps the region and all its data
# For a forked child that did not inherit the mapping. Closes the space's file, which would otherwise keep the memory
# allocated after the parent exits.
cdef void space_disown(Space* space) noexcept nogil
# Creates a second space in the same region, for use by one other thread. Returns null if out of memory.
cdef Space* space_new_sibling(Space* space) noexcept nogil
# Merges `other` into `space`, and frees `other`. No thread may be using either space.
cdef void space_merge(Space* space, Space* other) noexcept nogil
# Whether `bytes` more are guaranteed to be available, in blocks of any size up to `bytes`.
cdef bint space_can_allocate(const Space* space, uint64_t bytes) noexcept nogil
# Allocates a block of at least `bytes`. Call space_can_allocate first.
cdef void* space_allocate(Space* space, uint64_t bytes) noexcept nogil
# Returns the memory that a block of `bytes` takes: its size class, or whole pages if it is too large to share a slab.
cdef uint64_t space_allocated_bytes(uint64_t bytes) noexcept nogil

# ---- functions that compaction uses (state/compaction.pxd)

# Returns the first slab from `number` on that has free blocks, or 0. Always returns 0 while a sibling space exists, because
# the search cannot tell the sibling's slabs from this space's.
cdef uint32_t space_next_partial_slab(Space* space, uint32_t number) noexcept nogil
# The next three functions take a slab that `space_next_partial_slab` returned.
cdef uint64_t space_block_bytes(const Slab* slab) noexcept nogil
# Returns the slab's free pages to the system. A slab without a block in use moves to the `empty_slabs` list instead.
cdef void space_release_pages(Space* space, uint32_t number) noexcept nogil
cdef void space_set_draining(Space* space, uint32_t number, bint draining) noexcept nogil


cdef inline bint space_is_draining(const Space* space, const void* block) noexcept nogil:
    return space.slabs[<uint64_t>(<const char*>block - space.base) // SLAB_BYTES].draining


cdef inline uint64_t allocated_bytes(uint64_t bytes) noexcept nogil:
    """Same result as `space_allocated_bytes`, but inline for small blocks. `bytes` must be above 0."""
    return (bytes + 15) & ~<uint64_t>15 if bytes <= MAX_SMALL_BLOCK_BYTES else space_allocated_bytes(bytes)
