"""Frees the nodes and items of old versions once no reader needs them. `versions.pxd` defines the terms.

Each block (a node or an item) is owned by the newest state that contains it, and is retired only when that state is
replaced. A block is retired singly if its replacement takes over its children, and as a whole tree if nothing replaces
it. So nothing is retired twice, and only one task walks a tree.

A retired block created in version b and removed in version g belongs to the versions [b, g). Once no pin is below g, only
holds can need the block. The newest hold below g keeps the block if it contains it; otherwise the block is freed. This
decision may safely be delayed: a hold that begins meanwhile is of a newer version, and a hold that ends passes on the
blocks that it kept.
"""

from libc.stdint cimport int32_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcpy, memset
from libcpp.atomic cimport memory_order_acquire, memory_order_relaxed, memory_order_release, memory_order_seq_cst


cdef extern from "tenure/_store/tree/versions.hpp" namespace "tenure" nogil:
    Shared* shared_begin(void* at) noexcept
    HoldsLock* holds_lock_new() noexcept
    void holds_lock_free(HoldsLock* holds_lock) noexcept
    void lock_holds(HoldsLock* holds_lock) noexcept
    void unlock_holds(HoldsLock* holds_lock) noexcept
    void note_holds_changed(HoldsLock* holds_lock) noexcept
    uint32_t reader_hint() noexcept
    void yield_cpu() noexcept


cdef enum BlockKind:
    # The kind of a retired block. A retired block is recorded as a uint64: bits 0-31 hold its offset, and bits 32-63
    # its kind.
    BLOCK_NODE = 0
    BLOCK_ITEM = 1
    BLOCK_ITEM_WITH_TREES = 2   # an item together with the trees of its collection
    BLOCK_TREE = 3
    # Not a retired block: a relocated copy of an item, listed so that a rollback can free it although it has the
    # original's older `birth` (`versions_register_copy`).
    BLOCK_COPY = 4

cdef enum:
    EXTRA_FREES_PER_COMMIT = 64   # a commit may free as many blocks as it has allocated and retired, plus this many
    # the maximum number of blocks that changing one key retires: a path of 24 nodes, each copied, split and joined
    MAX_RETIRED_PER_STEP = 160
    MAX_BYTES_PER_STEP = 1 << 18  # the maximum number of bytes that changing one key allocates, besides the item itself
    SLABS_RELEASED_PER_CALL = 2   # empty slabs that one call of `versions_reclaim` returns to the system


cdef inline uint64_t encode_retired_block(const Versions* v, const void* at, uint64_t kind) noexcept nogil:
    return space_offset(v.base, at) | kind << 32


# ----------------------------------------------------------------------------------------------------------- freeing

cdef StoredBlob* blob_of_item(const char* base, const Item* item) noexcept nogil:
    cdef uint32_t offset
    memcpy(&offset, item_value(item), 4)
    return <StoredBlob*>space_at(base, offset)


cdef void free_node(Versions* v, Node* n) noexcept nogil:
    space_deallocate(v.space, n, node_bytes(n.level, n.capacity, n.prefix_size))


cdef void free_item(Versions* v, Item* item) noexcept nogil:
    cdef StoredBlob* blob
    if item.form == FORM_BLOB:
        blob = blob_of_item(v.base, item)
        blob.references -= 1
        if blob.references == 0:
            space_deallocate(v.space, blob, sizeof(StoredBlob) + <uint64_t>blob.size)
    space_deallocate(v.space, item, item_bytes(item))


cdef void reclaim_later(Versions* v, uint64_t retired, uint64_t removed_in, uint64_t keep_up_to) noexcept nogil:
    cdef ReclamationTask task
    task.retired_block = retired
    task.removed_in = removed_in
    task.keep_up_to = keep_up_to
    if not v.tasks.push(task):
        v.failed = True         # out of memory: the block is leaked, which cannot harm a reader


cdef void reclaim_contents_later(Versions* v, const Item* item, uint64_t removed_in, uint64_t keep_up_to) noexcept nogil:
    cdef CollectionTrees trees
    if item.form != FORM_TREES:
        return
    memcpy(&trees, item_value(item), sizeof(CollectionTrees))
    if trees.root:
        reclaim_later(v, trees.root | <uint64_t>BLOCK_TREE << 32, removed_in, keep_up_to)
    if trees.by_sort_prefix:
        reclaim_later(v, trees.by_sort_prefix | <uint64_t>BLOCK_TREE << 32, removed_in, keep_up_to)


cdef Hold* newest_hold_before(const Versions* v, uint64_t removed_in) noexcept nogil:
    """Return the newest hold whose version is below `removed_in`, or null."""
    cdef size_t low = 0, high = v.seen_holds.size, middle
    while low < high:
        middle = (low + high) // 2
        if v.seen_holds.data[middle].root.version < removed_in:
            low = middle + 1
        else:
            high = middle
    return v.seen_holds.data[low - 1] if low else NULL


cdef void dismantle_root(Versions* v, Node* n, uint64_t removed_in, uint64_t keep_up_to) noexcept nogil:
    """Free the root node of a dropped tree, and queue its children and items as reclamation tasks."""
    cdef uint32_t* items = node_items(n)
    cdef uint32_t* children
    cdef uint32_t i
    if n.level:
        children = node_children(n)
        for i in range(n.count):
            reclaim_later(v, children[i] | <uint64_t>BLOCK_TREE << 32, removed_in, keep_up_to)
            if i:
                reclaim_later(v, items[i] | <uint64_t>BLOCK_ITEM << 32, removed_in, keep_up_to)
    elif not n.shape & BORROWS_ITEMS:
        for i in range(n.count):
            reclaim_later(v, items[i] | <uint64_t>BLOCK_ITEM_WITH_TREES << 32, removed_in, keep_up_to)
    free_node(v, n)


cdef void reclaim_block(Versions* v, uint64_t retired, uint64_t removed_in, uint64_t keep_up_to) noexcept nogil:
    """Free one retired node or item, or give it to the hold that still needs it.

    The contents of a tree or a collection are queued as reclamation tasks.
    """
    cdef uint64_t kind = retired >> 32, birth
    cdef void* at = space_at(v.base, <uint32_t>retired)
    cdef Hold* keeper
    if at == v.base or kind == BLOCK_COPY:
        return                  # nothing to free: an empty tree, or a BLOCK_COPY entry, which only `roll_back_head` uses
    birth = (<uint64_t*>at)[0]
    if birth <= keep_up_to:
        return
    keeper = newest_hold_before(v, removed_in)
    if keeper != NULL and birth <= keeper.root.version:
        if not keeper.kept_blocks.push(retired):
            v.failed = True
        return
    if kind == BLOCK_TREE:
        dismantle_root(v, <Node*>at, removed_in, keep_up_to)
    elif kind == BLOCK_NODE:
        free_node(v, <Node*>at)
    else:
        if kind == BLOCK_ITEM_WITH_TREES:
            reclaim_contents_later(v, <Item*>at, removed_in, keep_up_to)
        free_item(v, <Item*>at)


cdef void run_reclamation_task(Versions* v) noexcept nogil:
    cdef ReclamationTask task
    v.tasks.size -= 1
    task = v.tasks.data[v.tasks.size]
    if v.tasks.size > 4:        # prefetch the block of a task that runs soon
        prefetch_for_write(space_at(v.base, <uint32_t>v.tasks.data[v.tasks.size - 4].retired_block))
    reclaim_block(v, task.retired_block, task.removed_in, task.keep_up_to)


cdef void run_tasks_above(Versions* v, size_t floor) noexcept nogil:
    while v.tasks.size > floor:
        run_reclamation_task(v)


# --------------------------------------------------------------------------------------------------- freeing in steps

cdef void refresh_holds(Versions* v) noexcept nogil:
    """Update `seen_holds`, the writer's copy of the holds, and move ended holds to `ended_holds`.

    The blocks that ended holds have kept are not freed here, because there may be many.
    """
    cdef Hold* hold
    cdef size_t i, left = 0
    # acquire: pairs with `note_holds_changed`. The caller has already scanned the readers' pin slots, so this load sees any
    # hold that a reader began before unpinning.
    if v.holds_lock.changes.load(memory_order_acquire) == v.seen_hold_changes:
        return
    lock_holds(v.holds_lock)
    # relaxed: the counter changes only under the mutex of `HoldsLock`
    v.seen_hold_changes = v.holds_lock.changes.load(memory_order_relaxed)
    if v.seen_holds.reserve(v.holds.size) and v.ended_holds.reserve(v.ended_holds.size + v.holds.size):
        v.seen_holds.clear()
        for i in range(v.holds.size):
            hold = v.holds.data[i]
            if hold.is_released:
                v.ended_holds.push(hold)
                continue
            hold.seen_by_writer = True
            v.seen_holds.push(hold)
            v.holds.data[left] = hold
            left += 1
        v.holds.size = left
    else:
        v.failed = True         # without a current list of holds, nothing may be freed
    unlock_holds(v.holds_lock)


cdef uint64_t slots_oldest_version(const Slots* slots) noexcept nogil:
    cdef uint64_t least = NO_VERSION
    cdef uint32_t i
    # seq_cst: pairs with the update of `used` in pin_in_free_slot, so that no taken slot is skipped
    for i in range(min(slots.used.load(memory_order_seq_cst), <uint32_t>READERS)):
        # acquire: pairs with the store in versions_unpin, so the reader's reads come before any freeing
        least = min(least, slots.readers[i].version.load(memory_order_acquire))
    return least


cdef void scan_readers(Versions* v) noexcept nogil:
    """Update `oldest_pinned` (a lower bound on the pinned versions) and `seen_holds` (the writer's copy of the holds).

    The pins must be read before the holds, because a reader begins its hold before it unpins.
    """
    # If nothing is pinned, `oldest_pinned` becomes `committed_version + 1`, which lets `free_replaced_roots` free all
    # formerly published roots.
    v.oldest_pinned = min(v.committed_version + 1, slots_oldest_version(&v.shared.slots))
    if v.scan_external_pins != NULL:
        v.oldest_pinned = min(v.oldest_pinned, v.scan_external_pins(v.exporter))
    refresh_holds(v)


cdef inline bint oldest_batch_is_unpinned(const Versions* v) noexcept nogil:
    """Whether no pinned reader can reach the oldest batch of retired blocks, which ends at the first of `retired_batches`.

    A batch that an uncommitted version retired must wait, because a new reader would pin the committed version.
    """
    return (
        not v.retired_batches.empty()
        and v.retired_batches[v.retired_batches.first].version <= min(v.oldest_pinned, v.committed_version))


cdef uint64_t free_retired_blocks(Versions* v, uint64_t limit) noexcept nogil:
    """Free up to `limit` retired blocks that no pin protects. Returns the unused part of `limit`."""
    cdef uint64_t retired
    while limit and oldest_batch_is_unpinned(v) and not v.failed:
        if v.retired_blocks.first == v.retired_batches[v.retired_batches.first].retired_end:
            v.retired_batches.drop_first()
            continue
        if v.retired_blocks.first + 12 < v.retired_blocks.end:
            # Prefetch a block that is freed soon. If a reader was descheduled during its pin, many blocks have waited
            # so long that they have left the CPU caches.
            prefetch_for_write(space_at(v.base, <uint32_t>v.retired_blocks[v.retired_blocks.first + 12]))
        retired = v.retired_blocks[v.retired_blocks.first]
        v.retired_blocks.drop_first()
        if retired >> 32 == BLOCK_TREE:
            # Free a whole tree later, so that single blocks, which may still be in the CPU caches, are reused first.
            reclaim_later(v, retired, v.retired_batches[v.retired_batches.first].version, 0)
        else:
            reclaim_block(v, retired, v.retired_batches[v.retired_batches.first].version, 0)
        limit -= 1
    return limit


cdef uint64_t free_replaced_roots(Versions* v, uint64_t limit) noexcept nogil:
    while limit and not v.replaced_roots.empty() and v.replaced_roots[v.replaced_roots.first].version <= v.oldest_pinned:
        space_deallocate(v.space, space_at(v.base, v.replaced_roots[v.replaced_roots.first].record), sizeof(Root))
        v.replaced_roots.drop_first()
        limit -= 1
    return limit


cdef uint64_t free_kept_blocks(Versions* v, uint64_t limit) noexcept nogil:
    """Free the blocks that ended holds have kept, or pass them to older holds. Returns the unused part of `limit`."""
    cdef Hold* over
    cdef uint64_t retired
    while limit and v.ended_holds.size and not v.failed:
        over = v.ended_holds.data[v.ended_holds.size - 1]
        limit -= 1
        if over.kept_blocks.empty():
            v.ended_holds.size -= 1
            over.kept_blocks.release()
            free(over)
            continue
        if over.kept_blocks.first + 4 < over.kept_blocks.end:
            prefetch_for_write(space_at(v.base, <uint32_t>over.kept_blocks[over.kept_blocks.end - 5]))
        retired = over.kept_blocks[over.kept_blocks.end - 1]
        over.kept_blocks.drop_last()
        reclaim_block(v, retired, over.root.version + 1, 0)
    return limit


cdef void reclaim_step(Versions* v, uint64_t limit) noexcept nogil:
    limit = free_replaced_roots(v, free_retired_blocks(v, limit))
    while limit and (v.tasks.size or v.ended_holds.size) and not v.failed:
        if v.tasks.size:
            run_reclamation_task(v)
            limit -= 1
        else:
            limit = free_kept_blocks(v, limit)


cdef bint has_reclaimable_blocks(const Versions* v) noexcept nogil:
    return not v.failed and (
        v.tasks.size != 0 or v.ended_holds.size != 0
        or oldest_batch_is_unpinned(v)
        or (not v.replaced_roots.empty() and v.replaced_roots[v.replaced_roots.first].version <= v.oldest_pinned))


cdef bint versions_reclaim(Versions* v, uint32_t limit) noexcept nogil:
    # relaxed: a change of the holds that this load misses is seen by the next call
    if (not v.retired_batches.empty() or not v.replaced_roots.empty()
            or v.holds_lock.changes.load(memory_order_relaxed) != v.seen_hold_changes):
        scan_readers(v)
    elif v.tasks.size == 0 and v.ended_holds.size == 0 and v.space.empty_slabs == 0:
        return False            # nothing to free: the common case, since the main loop calls this in every pass
    reclaim_step(v, limit)
    return space_release_empty_slabs(v.space, SLABS_RELEASED_PER_CALL) or has_reclaimable_blocks(v)


# ---------------------------------------------------------------------------------------------------------- retiring

cdef inline void retire(Versions* v, uint64_t retired) noexcept nogil:
    v.retired_blocks.add(retired)  # `versions_reserve` has reserved the capacity


cdef void retire_node(Versions* v, Node* node) noexcept nogil:
    if is_fresh(v, node.birth):
        free_node(v, node)
    else:
        v.retired_bytes += allocated_bytes(node_bytes(node.level, node.capacity, node.prefix_size))
        retire(v, encode_retired_block(v, node, BLOCK_NODE))


cdef void retire_item(Versions* v, Item* item, bint inside) noexcept nogil:
    if inside and item.form == FORM_TREES:
        # Never freed at once: even a new item's trees may share blocks with older states.
        retire(v, encode_retired_block(v, item, BLOCK_ITEM_WITH_TREES))
    elif is_fresh(v, item.birth):
        free_item(v, item)
    else:
        v.retired_bytes += allocated_bytes(item_bytes(item))
        retire(v, encode_retired_block(v, item, BLOCK_ITEM))


cdef void retire_tree(Versions* v, uint32_t root) noexcept nogil:
    if root:
        retire(v, root | <uint64_t>BLOCK_TREE << 32)


cdef void versions_register_copy(Versions* v, Item* copy) noexcept nogil:
    if not is_fresh(v, copy.birth):
        retire(v, encode_retired_block(v, copy, BLOCK_COPY))


cdef bint versions_reserve(Versions* v, uint64_t bytes, uint32_t steps) noexcept nogil:
    if v.failed:
        return False
    if not space_can_allocate(v.space, bytes + <uint64_t>steps * MAX_BYTES_PER_STEP + sizeof(Root)):
        v.was_refused = True
        return False
    return v.retired_blocks.reserve(<uint64_t>steps * MAX_RETIRED_PER_STEP + KEYSPACE_COUNT * 2 + 1)


# ------------------------------------------------------------------------------------------------------------ rollback

cdef void versions_save(Versions* v, Savepoint* into) noexcept nogil:
    into.root = v.head
    into.min_fresh_version = v.min_fresh_version
    into.retired_end = v.retired_blocks.end
    v.min_fresh_version = v.head.version + 1


cdef void roll_back_head(Versions* v, const Root* to, uint64_t retired_to) noexcept nogil:
    """Roll the head back to `to`, and free the blocks that were born after it.

    Those blocks must be freed at once: their version numbers will be used again, and the older blocks that they point to
    may be freed at any later time.
    """
    cdef size_t floor = v.tasks.size
    cdef const Database* now
    cdef int32_t d
    cdef uint64_t i
    for i in range(retired_to, v.retired_blocks.end):
        # A BLOCK_COPY entry names a relocated item, which has kept the original's `birth`. The code below frees only blocks
        # born after `to`, so give the copy the head's version. That write is safe: `retire_item` cannot have freed a
        # copy with so old a `birth`, and no reader sees the copy, which was never published.
        if v.retired_blocks[i] >> 32 == BLOCK_COPY:
            (<Item*>space_at(v.base, <uint32_t>v.retired_blocks[i])).birth = v.head.version
    for d in range(KEYSPACE_COUNT):
        now = &v.head.databases[d]
        if now.keys:
            reclaim_later(v, now.keys | <uint64_t>BLOCK_TREE << 32, NO_VERSION, to.version)
        if now.expiries:
            reclaim_later(v, now.expiries | <uint64_t>BLOCK_TREE << 32, NO_VERSION, to.version)
    run_tasks_above(v, floor)
    while v.retired_blocks.end != retired_to:
        reclaim_block(v, v.retired_blocks[v.retired_blocks.end - 1], NO_VERSION, to.version)
        v.retired_blocks.drop_last()
        run_tasks_above(v, floor)
    while not v.retired_batches.empty() and v.retired_batches[v.retired_batches.end - 1].version > to.version:
        v.retired_batches.drop_last()
    v.head = to[0]


cdef void versions_roll_back(Versions* v, const Savepoint* to) noexcept nogil:
    roll_back_head(v, &to.root, to.retired_end)
    v.min_fresh_version = to.min_fresh_version


cdef bint versions_seal(Versions* v, uint64_t index) noexcept nogil:
    cdef SealedState sealed
    cdef RetiredBatch batch
    cdef uint64_t before
    if not v.sealed_states.reserve(v.sealed_states.size + 1) or not v.retired_batches.reserve(1):
        return False
    v.head.index = index
    sealed.retired_end = v.retired_blocks.end
    sealed.record = <Root*>space_allocate(v.space, sizeof(Root))
    sealed.record[0] = v.head
    v.sealed_states.push(sealed)
    before = v.retired_blocks.first if v.retired_batches.empty() else v.retired_batches[v.retired_batches.end - 1].retired_end
    if v.retired_blocks.end != before:
        batch.version = v.head.version
        batch.retired_end = v.retired_blocks.end
        v.retired_batches.add(batch)
    v.min_fresh_version = v.head.version + 1
    return True


cdef void versions_discard_after(Versions* v, uint64_t index) noexcept nogil:
    # relaxed: only this thread stores `published`
    cdef const Root* to = <const Root*>space_at(v.base, v.shared.published.load(memory_order_relaxed))
    cdef uint64_t retired_to = v.committed_retired_end
    while v.sealed_states.size > v.first_uncommitted and v.sealed_states.data[v.sealed_states.size - 1].record.index > index:
        v.sealed_states.size -= 1
        space_deallocate(v.space, v.sealed_states.data[v.sealed_states.size].record, sizeof(Root))
    if v.sealed_states.size > v.first_uncommitted:
        to = v.sealed_states.data[v.sealed_states.size - 1].record
        retired_to = v.sealed_states.data[v.sealed_states.size - 1].retired_end
    roll_back_head(v, to, retired_to)
    v.min_fresh_version = v.head.version + 1


# -------------------------------------------------------------------------------------------------------- publishing

cdef bint versions_commit(Versions* v, uint64_t index) noexcept nogil:
    cdef uint32_t before = v.shared.published.load(memory_order_relaxed)    # relaxed: only this thread stores `published`
    cdef Root* record = NULL
    cdef ReplacedRoot replaced
    while v.first_uncommitted < v.sealed_states.size and v.sealed_states.data[v.first_uncommitted].record.index <= index:
        if record != NULL:
            # Only the last state of this commit is published, so no reader ever sees this earlier root.
            space_deallocate(v.space, record, sizeof(Root))
        record = v.sealed_states.data[v.first_uncommitted].record
        v.committed_retired_end = v.sealed_states.data[v.first_uncommitted].retired_end
        v.first_uncommitted += 1
    if v.first_uncommitted == v.sealed_states.size:
        v.sealed_states.clear()
        v.first_uncommitted = 0
    elif v.first_uncommitted > 64 and v.first_uncommitted * 2 > v.sealed_states.size:
        v.sealed_states.remove(0, v.first_uncommitted)
        v.first_uncommitted = 0
    if record == NULL:
        return False
    v.committed_version = record.version
    # release: pairs with the readers' loads of `published` and `newest`, so a reader that loads either sees the whole state
    v.shared.published.store(space_offset(v.base, record), memory_order_release)
    v.shared.newest.store(record.version, memory_order_release)
    # Orders the stores above before `scan_readers` reads the pin slots, and pairs with the compare-and-swap in
    # `pin_in_free_slot`. A reader that the scan misses will find this root, or a later one.
    full_memory_fence()
    replaced.record = before
    # Keep the old root while any reader pins its version. `record.version` alone would not ensure that: a loaded
    # snapshot may have the same version as the root that it replaces.
    replaced.version = max(record.version, (<const Root*>space_at(v.base, before)).version + 1)
    if not v.replaced_roots.push(replaced):
        v.failed = True
    scan_readers(v)
    reclaim_step(v, block_change_count(v) - v.changes_at_commit + EXTRA_FREES_PER_COMMIT)
    v.changes_at_commit = block_change_count(v)
    return True


cdef inline int32_t pin_in_free_slot(Slots* slots, const Shared* shared) noexcept nogil:
    cdef uint32_t number = reader_hint(), used, _tried
    cdef uint64_t pinned
    for _tried in range(<uint32_t>READERS):
        # relaxed: only a hint; the compare-and-swap below verifies that the slot is free
        pinned = slots.readers[number].version.load(memory_order_relaxed)
        if pinned == NO_VERSION:
            used = slots.used.load(memory_order_relaxed)       # relaxed: `used` only grows, so a stale value is safe
            while used <= number and not slots.used.compare_exchange_weak(used, number + 1, memory_order_seq_cst):
                pass
            # seq_cst: pairs with the fence in versions_commit. The writer publishes, then reads the slots; a reader takes a
            # slot, then reads the root. So at least one of them sees the other. acquire is enough for `newest`: pinning an
            # older version only keeps more blocks.
            if slots.readers[number].version.compare_exchange_strong(
                    pinned, shared.newest.load(memory_order_acquire), memory_order_seq_cst):
                return <int32_t>number
        number = (number + 1) % READERS
    return -1


cdef int32_t slots_try_pin(Slots* slots, const Shared* shared) noexcept nogil:
    return pin_in_free_slot(slots, shared)


cdef int32_t slots_pin(Slots* slots, const Shared* shared) noexcept nogil:
    cdef int32_t number
    while True:
        number = pin_in_free_slot(slots, shared)
        if number >= 0:
            return number
        yield_cpu()


cdef const Root* versions_pin(Versions* v, int32_t* slot) noexcept nogil:
    slot[0] = slots_pin(&v.shared.slots, v.shared)
    # seq_cst: orders this load after taking the slot; pairs with the fence in versions_commit
    return <const Root*>space_at(v.base, v.shared.published.load(memory_order_seq_cst))


cdef void versions_unpin(Versions* v, int32_t slot) noexcept nogil:
    # release: pairs with the load in slots_oldest_version, so this reader's reads finish before the writer frees anything
    v.shared.slots.readers[slot].version.store(NO_VERSION, memory_order_release)


cdef Hold* versions_hold(Versions* v, const Root* root) noexcept nogil:
    cdef Hold* hold = <Hold*>calloc(1, sizeof(Hold))
    cdef size_t at
    if hold == NULL:
        return NULL
    hold.root = root[0]
    lock_holds(v.holds_lock)
    at = v.holds.size
    while at > 0 and v.holds.data[at - 1].root.version > root.version:
        at -= 1
    if not v.holds.insert(at, hold):
        free(hold)
        hold = NULL
    note_holds_changed(v.holds_lock)
    unlock_holds(v.holds_lock)
    return hold


cdef void hold_end(Versions* v, Hold* hold) noexcept nogil:
    """End a hold. A hold that the writer has not seen yet is freed here, which leaves the writer no work."""
    cdef size_t at
    lock_holds(v.holds_lock)
    hold.is_released = True
    if hold.seen_by_writer:
        note_holds_changed(v.holds_lock)
    else:
        at = v.holds.size
        while v.holds.data[at - 1] != hold:
            at -= 1
        v.holds.remove(at - 1)
        free(hold)
    unlock_holds(v.holds_lock)


# --------------------------------------------------------------------------------------------------------- lifecycle

cdef Versions* versions_new(Space* space) noexcept nogil:
    cdef Versions* v = <Versions*>calloc(1, sizeof(Versions))
    cdef Root* record
    if v == NULL:
        return NULL
    v.space = space
    v.base = space.base
    v.holds_lock = holds_lock_new()
    if v.holds_lock == NULL or not space_can_allocate(space, 2 * sizeof(Shared)):
        holds_lock_free(v.holds_lock)
        free(v)
        return NULL
    v.shared = shared_begin(space_allocate(space, sizeof(Shared)))
    record = <Root*>space_allocate(space, sizeof(Root))
    memset(record, 0, sizeof(Root))
    # release: a reader that loads `published` sees the zeroed root
    v.shared.published.store(space_offset(v.base, record), memory_order_release)
    v.min_fresh_version = 1
    return v


cdef void discard_holds(Vec[Hold*]* holds) noexcept nogil:
    cdef size_t i
    for i in range(holds.size):
        holds.data[i].kept_blocks.release()
        free(holds.data[i])


cdef void free_all_blocks(Versions* v) noexcept nogil:
    cdef uint64_t i
    versions_discard_after(v, 0)
    for i in range(v.holds.size):
        v.holds.data[i].is_released = True
    note_holds_changed(v.holds_lock)
    refresh_holds(v)
    while v.ended_holds.size:
        # `free_kept_blocks` stops after a failed allocation. Clear the flag and go on, so that only the blocks that could not
        # be queued are leaked.
        v.failed = False
        free_kept_blocks(v, NO_VERSION)
    while not v.retired_blocks.empty():
        reclaim_block(v, v.retired_blocks[v.retired_blocks.end - 1], NO_VERSION, 0)
        v.retired_blocks.drop_last()
        run_tasks_above(v, 0)
    for i in range(<uint64_t>KEYSPACE_COUNT):
        reclaim_later(v, v.head.databases[i].keys | <uint64_t>BLOCK_TREE << 32, NO_VERSION, 0)
        reclaim_later(v, v.head.databases[i].expiries | <uint64_t>BLOCK_TREE << 32, NO_VERSION, 0)
    run_tasks_above(v, 0)
    v.oldest_pinned = NO_VERSION
    free_replaced_roots(v, NO_VERSION)
    # relaxed: there are no readers left
    space_deallocate(v.space, space_at(v.base, v.shared.published.load(memory_order_relaxed)), sizeof(Root))
    space_deallocate(v.space, v.shared, sizeof(Shared))


cdef void versions_free(Versions* v) noexcept nogil:
    if v == NULL:
        return
    if v.scan_external_pins == NULL:
        free_all_blocks(v)
    else:
        # Free no blocks, because other processes may still read them (A8 in design 0012). The kernel frees the memory
        # when the last process unmaps it.
        discard_holds(&v.holds)
        discard_holds(&v.ended_holds)
    v.replaced_roots.release()
    v.holds.release()
    v.seen_holds.release()
    v.ended_holds.release()
    v.sealed_states.release()
    v.retired_batches.release()
    v.tasks.release()
    v.retired_blocks.release()
    holds_lock_free(v.holds_lock)
    free(v)
