"""Returns the free pages of a slab to the system, and reuses them later.

`base` is the space's first address, and `number` is the slab's index. `shared` says that the space is mapped from a file.
"""

from libc.string cimport memcpy, memset
from posix.unistd cimport _SC_PAGESIZE, sysconf


cdef extern from "tenure/_store/tree/space.hpp" namespace "tenure" nogil:
    void release_pages(char* begin, size_t bytes, bint shared) noexcept
    void unpoison_block(void* block, size_t bytes) noexcept
    void poison_block(void* block, size_t bytes) noexcept


cdef enum:
    OFFSET_UNIT_BYTES = 16
    UNITS_PER_SLAB = 1 << 16        # the number of 16-byte units in one slab

cdef uint32_t system_page_bytes = <uint32_t>sysconf(_SC_PAGESIZE)


cdef inline bint has_bit(const uint64_t* bits, uint32_t i) noexcept nogil:
    return bits[i >> 6] >> (i & 63) & 1


cdef inline void set_bit(uint64_t* bits, uint32_t i) noexcept nogil:
    bits[i >> 6] |= <uint64_t>1 << (i & 63)


cdef inline bint overlaps_pages(const uint64_t* pages, uint32_t offset, uint32_t bytes) noexcept nogil:
    cdef uint32_t page
    for page in range(offset // PAGE_BYTES, (offset + bytes - 1) // PAGE_BYTES + 1):
        if has_bit(pages, page):
            return True
    return False


cdef inline void push_free(Slab* slab, char* base, uint32_t number, uint32_t offset) noexcept nogil:
    cdef char* block = base + <uint64_t>number * SLAB_BYTES + offset
    unpoison_block(block, OFFSET_UNIT_BYTES)
    (<uint32_t*>block)[0] = slab.first_free
    poison_block(block, OFFSET_UNIT_BYTES)
    slab.first_free = number * UNITS_PER_SLAB + offset // OFFSET_UNIT_BYTES


cdef inline uint32_t next_free(char* base, uint32_t offset) noexcept nogil:
    cdef char* block = base + <uint64_t>offset * OFFSET_UNIT_BYTES
    unpoison_block(block, OFFSET_UNIT_BYTES)
    offset = (<uint32_t*>block)[0]
    poison_block(block, OFFSET_UNIT_BYTES)
    return offset


cdef void release_page_range(char* base, uint32_t number, uint32_t begin, uint32_t end, bint shared) noexcept nogil:
    """Release the memory of the system pages that lie wholly within the bytes `begin` to `end` of a slab."""
    begin = (begin + system_page_bytes - 1) // system_page_bytes * system_page_bytes
    end = end // system_page_bytes * system_page_bytes
    if begin < end:
        release_pages(base + <uint64_t>number * SLAB_BYTES + begin, end - begin, shared)


cdef void slab_release_tail(Slab* slab, char* base, uint32_t number, uint32_t kept_bytes, bint shared) noexcept nogil:
    """Returns the memory beyond the first `kept_bytes` to the system."""
    if slab.touched_bytes >= kept_bytes + PAGE_BYTES:
        release_page_range(base, number, kept_bytes, SLAB_BYTES, shared)
    slab.touched_bytes = kept_bytes


cdef void add_holes(Slab* slab, char* base, uint32_t number, const uint64_t* needed, bint shared) noexcept nogil:
    """Release the memory of all pages that are not in the bitmap `needed`, and mark those pages as holes.

    Each run of such pages takes one system call, unless all pages of the run are holes already.
    """
    cdef uint32_t pages = slab.high_water // PAGE_BYTES, first = 0, before = slab.hole_bytes, page
    for page in range(pages + 1):
        if page == pages or has_bit(needed, page):
            if slab.hole_bytes != before:
                release_page_range(base, number, first * PAGE_BYTES, page * PAGE_BYTES, shared)
            first, before = page + 1, slab.hole_bytes
        elif not has_bit(slab.holes, page):
            set_bit(slab.holes, page)
            slab.hole_bytes += PAGE_BYTES


cdef void slab_punch_holes(Slab* slab, char* base, uint32_t number, uint32_t block_bytes, bint shared) noexcept nogil:
    """Returns all pages without a block in use to the system."""
    cdef uint64_t listed[UNITS_PER_SLAB >> 6]
    cdef uint64_t needed[4]
    cdef uint32_t free_offset = slab.first_free, offset = 0, page
    memset(listed, 0, sizeof(listed))
    memset(needed, 0, sizeof(needed))
    while free_offset:
        set_bit(listed, free_offset % UNITS_PER_SLAB)
        free_offset = next_free(base, free_offset)
    while offset < slab.high_water:
        if not has_bit(listed, offset // OFFSET_UNIT_BYTES) and not overlaps_pages(slab.holes, offset, block_bytes):
            for page in range(offset // PAGE_BYTES, (offset + block_bytes - 1) // PAGE_BYTES + 1):
                set_bit(needed, page)
        offset += block_bytes
    add_holes(slab, base, number, needed, shared)
    slab_release_tail(slab, base, number, slab.high_water, shared)
    slab.first_free = 0
    while offset:
        offset -= block_bytes
        if has_bit(listed, offset // OFFSET_UNIT_BYTES) and not overlaps_pages(slab.holes, offset, block_bytes):
            push_free(slab, base, number, offset)


cdef void slab_fill_hole(Slab* slab, char* base, uint32_t number, uint32_t block_bytes) noexcept nogil:
    """Reuses holes (pages that were returned to the system), starting with the first, until at least one
    block can be put on the free list.
    """
    cdef uint64_t before[4]
    cdef uint32_t page = 0, offset
    memcpy(before, slab.holes, sizeof(before))
    while not has_bit(before, page):
        page += 1
    offset = page * PAGE_BYTES // block_bytes * block_bytes
    while page * PAGE_BYTES < offset + block_bytes:
        if has_bit(before, page):
            slab.holes[page >> 6] ^= <uint64_t>1 << (page & 63)
            slab.hole_bytes -= PAGE_BYTES
        page += 1
    while offset < page * PAGE_BYTES and offset < slab.high_water:
        if overlaps_pages(before, offset, block_bytes) and not overlaps_pages(slab.holes, offset, block_bytes):
            push_free(slab, base, number, offset)
        offset += block_bytes
