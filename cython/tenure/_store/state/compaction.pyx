"""Decides when slabs are swept and blocks are moved, and how much at a time."""

from libc.stdint cimport int64_t

from tenure._store.tree.compiled cimport (
    NO_VERSION, PAGE_BYTES, SLAB_BYTES, Slab, Space, Versions, block_change_count, slab_resident_bytes, space_block_bytes,
    space_next_partial_slab, space_release_pages, space_set_draining,
)

cdef enum:
    SWEEP_BUDGET = 32768        # limits the work in one step of a sweep; examining one block of a slab costs 1
    SLAB_COST = 16
    PAGE_COST = 64              # what returning one page to the system costs, in the units of SWEEP_BUDGET
    MIN_VISITS = 256            # the base number of items that one step of relocation may visit; fewer if memory is short
    MAX_VISITS = 65536
    # A step of relocation may visit this many more items for each block that writes have changed since the last step.
    # So relocation finishes before writes replace much of the store.
    VISITS_PER_CHANGE = 16
    BYTES_PER_VISIT = 64        # in relocation's budget, copying this many bytes counts as visiting one item


cdef inline uint64_t free_bytes(const Space* s) noexcept nogil:
    return s.resident_bytes - min(s.used_bytes, s.resident_bytes)


cdef inline uint64_t slab_free_bytes(const Slab* slab) noexcept nogil:
    return slab_resident_bytes(slab) - slab.used * space_block_bytes(slab)


cdef inline uint64_t tolerated_free_bytes(const Space* s) noexcept nogil:
    """The amount of free memory that is too small to be worth compacting."""
    return max(s.used_bytes // 16, <uint64_t>SLAB_BYTES)


cdef inline uint64_t oldest_hold(const Versions* v) noexcept nogil:
    return v.seen_holds.data[0].root.version if v.seen_holds.size else NO_VERSION


cdef inline bint is_sparse(const Slab* slab) noexcept nogil:
    return slab.used != 0 and slab_free_bytes(slab) > slab_resident_bytes(slab) // 5


cdef bint is_sweep_due(Compaction* c, const Versions* v, uint64_t limit_bytes) noexcept nogil:
    c.min_free_bytes = min(c.min_free_bytes, free_bytes(v.space))
    if c.relocated_version and min(v.oldest_pinned, v.committed_version, oldest_hold(v)) >= c.relocated_version:
        return True
    return v.space.resident_bytes > limit_bytes and free_bytes(v.space) > c.min_free_bytes + tolerated_free_bytes(v.space)


cdef uint64_t sweep_slab(Compaction* c, Space* s, uint32_t number) noexcept nogil:
    """Return one slab's free pages to the system, or, if `c.is_draining` is set, mark the slab as draining if it is sparse.

    The result is the work done, in the units of SWEEP_BUDGET.
    """
    cdef const Slab* slab = &s.slabs[number]
    cdef uint64_t cost = SLAB_COST, before = s.resident_bytes
    if c.is_draining:
        if is_sparse(slab):
            space_set_draining(s, number, True)
        return cost
    if slab_free_bytes(slab) > slab_resident_bytes(slab) // 16:
        cost += slab.high_water // space_block_bytes(slab)
        space_release_pages(s, number)
        cost += (before - s.resident_bytes) // PAGE_BYTES * PAGE_COST
    if slab.draining and not c.is_relocating:
        # Relocation has ended without emptying this slab, so allocate from it again. Do not count it as sparse: its
        # remaining blocks could not be moved, and would start relocation again and again.
        space_set_draining(s, number, False)
    elif is_sparse(slab):
        c.sparse_bytes += slab_free_bytes(slab)
    return cost


cdef void end_sweep(Compaction* c, const Versions* v, uint64_t limit_bytes) noexcept nogil:
    cdef const Space* s = v.space
    c.min_free_bytes = free_bytes(s)
    if c.is_draining:
        c.is_draining, c.is_relocating = False, True
        c.last_change_count = block_change_count(v)
        c.relocated_version = 0
    elif not c.is_relocating and s.resident_bytes > limit_bytes and c.sparse_bytes > 2 * tolerated_free_bytes(s):
        c.is_draining, c.next_slab = True, 1


cdef bint compaction_sweep(Compaction* c, Versions* v, uint64_t limit_bytes) noexcept nogil:
    """Does a bounded step of sweeping, if a sweep is due. Returns True if there is more to do."""
    cdef uint64_t cost = 0
    if c.next_slab == 0:
        if not is_sweep_due(c, v, limit_bytes):
            return False
        c.next_slab = 1
        c.sparse_bytes = c.relocated_version = 0
    while c.next_slab and cost < SWEEP_BUDGET:
        c.next_slab = space_next_partial_slab(v.space, c.next_slab)
        if c.next_slab:
            cost += sweep_slab(c, v.space, c.next_slab)
            c.next_slab += 1
        else:
            end_sweep(c, v, limit_bytes)
    return c.next_slab != 0 or v.space.empty_slabs != 0


cdef uint64_t movable_bytes(Compaction* c, const Versions* v, uint64_t full_bytes) noexcept nogil:
    """Return how many bytes the next step of relocation may move.

    A slow reader's hold on an older state keeps the originals of moved blocks in memory. So while the same hold stays
    the oldest, all steps together get an allowance of only `tolerated_free_bytes` bytes.
    """
    cdef uint64_t in_use = v.space.used_bytes, margin = tolerated_free_bytes(v.space)
    cdef bint is_about_full = in_use - min(margin, in_use) < full_bytes < in_use + 2 * margin
    if oldest_hold(v) != c.oldest_hold or v.seen_holds.size == 0:
        c.oldest_hold, c.moved_before_hold = oldest_hold(v), c.relocation.moved_bytes
    return 0 if is_about_full else margin - min(c.relocation.moved_bytes - c.moved_before_hold, margin)


cdef void compaction_relocate(Compaction* c, Versions* v, uint64_t full_bytes) noexcept nogil:
    """Does a step of relocation, whose size grows with the number of blocks that the current log entry has changed. Call
    it while `is_relocating` is set, just before the head is sealed. The originals of moved blocks count as in use until they
    are freed, so nothing is moved while the memory in use is close to `full_bytes`, where writes would be refused.
    """
    # The blocks changed since the last step. `min` prevents an underflow, because a rollback lowers `block_change_count`.
    cdef uint64_t changes = block_change_count(v) - min(c.last_change_count, block_change_count(v))
    cdef uint64_t visits = min(MIN_VISITS + VISITS_PER_CHANGE * changes, <uint64_t>MAX_VISITS)
    if v.head.version == (
            v.sealed_states.data[v.sealed_states.size - 1].record.version if v.sealed_states.size > v.first_uncommitted
            else v.committed_version):
        # Move nothing: this log entry made no new version, and readers of the current version must keep finding the
        # original blocks.
        return
    visits = min(visits, movable_bytes(c, v, full_bytes) // BYTES_PER_VISIT)
    if visits and relocation_step(&c.relocation, v, <int64_t>visits):
        relocation_reset(&c.relocation)
        c.is_relocating = False
        c.relocated_version = v.head.version
    c.last_change_count = block_change_count(v)
