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
    Gate* gate_new() noexcept
    void gate_free(Gate* gate) noexcept
    void gate_enter(Gate* gate) noexcept
    void gate_leave(Gate* gate) noexcept
    void gate_changed(Gate* gate) noexcept
    uint32_t reader_hint() noexcept
    void let_others_run() noexcept


cdef enum Kind:
    # The kind of a retired block. A retired block is recorded as a uint64: bits 0-31 hold its offset, and bits 32-63
    # its kind.
    NODE = 0
    ITEM = 1
    ITEM_INSIDE = 2             # an item together with the trees of its collection
    TREE = 3
    # Not a retired block: a relocated copy of an item, listed so that a rollback can free it although it has the
    # original's older `birth` (`versions_note_copy`).
    COPY = 4

cdef enum:
    FREED_BESIDES = 64          # a commit may free as many blocks as it has allocated and retired, plus this many
    # the maximum number of blocks that changing one key retires: a path of 24 nodes, each copied, split and joined
    RETIRED_PER_STEP = 160
    STEP_BYTES = 1 << 18        # the maximum number of bytes that changing one key allocates, besides the item itself
    EMPTIED_AT_ONCE = 2         # empty slabs that one call of `versions_tidy` returns to the system


cdef inline uint64_t retired_of(const Versions* v, const void* at, uint64_t kind) noexcept nogil:
    return space_offset(v.base, at) | kind << 32


# ----------------------------------------------------------------------------------------------------------- freeing

cdef StoredBlob* blob_of_item(const char* base, const Item* item) noexcept nogil:
    cdef uint32_t offset
    memcpy(&offset, item_value(item), 4)
    return <StoredBlob*>space_at(base, offset)


cdef void free_node(Versions* v, Node* n) noexcept nogil:
    space_give(v.space, n, node_bytes(n.level, n.capacity, n.skip))


cdef void free_item(Versions* v, Item* item) noexcept nogil:
    cdef StoredBlob* blob
    if item.form == FORM_BLOB:
        blob = blob_of_item(v.base, item)
        blob.references -= 1
        if blob.references == 0:
            space_give(v.space, blob, sizeof(StoredBlob) + <uint64_t>blob.size)
    space_give(v.space, item, item_bytes(item))


cdef void reclaim_later(Versions* v, uint64_t retired, uint64_t gone, uint64_t spare) noexcept nogil:
    cdef ReclamationTask task
    task.retired = retired
    task.gone = gone
    task.spare = spare
    if not v.tasks.push(task):
        v.failed = True         # out of memory: the block is leaked, which cannot harm a reader


cdef void reclaim_inside_later(Versions* v, const Item* item, uint64_t gone, uint64_t spare) noexcept nogil:
    cdef Trees trees
    if item.form != FORM_TREES:
        return
    memcpy(&trees, item_value(item), sizeof(Trees))
    if trees.root:
        reclaim_later(v, trees.root | <uint64_t>TREE << 32, gone, spare)
    if trees.by_front:
        reclaim_later(v, trees.by_front | <uint64_t>TREE << 32, gone, spare)


cdef Hold* keeper_of(const Versions* v, uint64_t gone) noexcept nogil:
    """Return the newest hold whose version is below `gone`, or null."""
    cdef size_t low = 0, high = v.seen.size, middle
    while low < high:
        middle = (low + high) // 2
        if v.seen.data[middle].root.version < gone:
            low = middle + 1
        else:
            high = middle
    return v.seen.data[low - 1] if low else NULL


cdef void open_tree(Versions* v, Node* n, uint64_t gone, uint64_t spare) noexcept nogil:
    """Free the root node of a dropped tree, and queue its children and items as reclamation tasks."""
    cdef uint32_t* items = node_items(n)
    cdef uint32_t* children
    cdef uint32_t i
    if n.level:
        children = node_children(n)
        for i in range(n.count):
            reclaim_later(v, children[i] | <uint64_t>TREE << 32, gone, spare)
            if i:
                reclaim_later(v, items[i] | <uint64_t>ITEM << 32, gone, spare)
    elif not n.shape & BORROWS:
        for i in range(n.count):
            reclaim_later(v, items[i] | <uint64_t>ITEM_INSIDE << 32, gone, spare)
    free_node(v, n)


cdef void dispose(Versions* v, uint64_t retired, uint64_t gone, uint64_t spare) noexcept nogil:
    """Free one retired node or item, or give it to the hold that still needs it.

    The contents of a tree or a collection are queued as reclamation tasks.
    """
    cdef uint64_t kind = retired >> 32, birth
    cdef void* at = space_at(v.base, <uint32_t>retired)
    cdef Hold* keeper
    if at == v.base or kind == COPY:
        return                  # nothing to free: an empty tree, or a COPY entry, which only `go_back` uses
    birth = (<uint64_t*>at)[0]
    if birth <= spare:
        return
    keeper = keeper_of(v, gone)
    if keeper != NULL and birth <= keeper.root.version:
        if not keeper.kept.push(retired):
            v.failed = True
        return
    if kind == TREE:
        open_tree(v, <Node*>at, gone, spare)
    elif kind == NODE:
        free_node(v, <Node*>at)
    else:
        if kind == ITEM_INSIDE:
            reclaim_inside_later(v, <Item*>at, gone, spare)
        free_item(v, <Item*>at)


cdef void run_task(Versions* v) noexcept nogil:
    cdef ReclamationTask task
    v.tasks.size -= 1
    task = v.tasks.data[v.tasks.size]
    if v.tasks.size > 4:        # prefetch the block of a task that runs soon
        fetch_to_write(space_at(v.base, <uint32_t>v.tasks.data[v.tasks.size - 4].retired))
    dispose(v, task.retired, task.gone, task.spare)


cdef void do_all_above(Versions* v, size_t floor) noexcept nogil:
    while v.tasks.size > floor:
        run_task(v)


# --------------------------------------------------------------------------------------------------- freeing in steps

cdef void note_holds(Versions* v) noexcept nogil:
    """Update `seen`, the writer's copy of the holds, and move ended holds to `ended`.

    The blocks that ended holds have kept are not freed here, because there may be many.
    """
    cdef Hold* hold
    cdef size_t i, left = 0
    # acquire: pairs with `gate_changed`. The caller has already scanned the readers' pin slots, so this load sees any
    # hold that a reader began before unpinning.
    if v.gate.changes.load(memory_order_acquire) == v.changes:
        return
    gate_enter(v.gate)
    # relaxed: the counter changes only under the gate's mutex
    v.changes = v.gate.changes.load(memory_order_relaxed)
    if v.seen.reserve(v.holds.size) and v.ended.reserve(v.ended.size + v.holds.size):
        v.seen.clear()
        for i in range(v.holds.size):
            hold = v.holds.data[i]
            if hold.over:
                v.ended.push(hold)
                continue
            hold.known = True
            v.seen.push(hold)
            v.holds.data[left] = hold
            left += 1
        v.holds.size = left
    else:
        v.failed = True         # without a current list of holds, nothing may be freed
    gate_leave(v.gate)


cdef uint64_t slots_oldest(const Slots* slots) noexcept nogil:
    cdef uint64_t least = NO_VERSION
    cdef uint32_t i
    # seq_cst: pairs with the update of `used` in take_free_slot, so that no taken slot is skipped
    for i in range(min(slots.used.load(memory_order_seq_cst), <uint32_t>READERS)):
        # acquire: pairs with the store in versions_unpin, so the reader's reads come before any freeing
        least = min(least, slots.readers[i].version.load(memory_order_acquire))
    return least


cdef void scan_readers(Versions* v) noexcept nogil:
    """Update `passed` (a lower bound on the pinned versions) and `seen` (the writer's copy of the holds).

    The pins must be read before the holds, because a reader begins its hold before it unpins.
    """
    # If nothing is pinned, `passed` becomes `committed + 1`, which lets `free_replaced` free all formerly published
    # roots.
    v.passed = min(v.committed + 1, slots_oldest(&v.shared.slots))
    if v.pinned_elsewhere != NULL:
        v.passed = min(v.passed, v.pinned_elsewhere(v.exporter))
    note_holds(v)


cdef inline bint first_mark_has_passed(const Versions* v) noexcept nogil:
    """Whether no pinned reader can reach the oldest batch of retired blocks, which ends at the first of `marks`.

    A batch that an uncommitted version retired must wait, because a new reader would pin the committed version.
    """
    return not v.marks.empty() and v.marks[v.marks.first].version <= min(v.passed, v.committed)


cdef uint64_t free_retired(Versions* v, uint64_t limit) noexcept nogil:
    """Free up to `limit` retired blocks that no pin protects. Returns the unused part of `limit`."""
    cdef uint64_t retired
    while limit and first_mark_has_passed(v) and not v.failed:
        if v.retired.first == v.marks[v.marks.first].retired_end:
            v.marks.drop_first()
            continue
        if v.retired.first + 12 < v.retired.end:
            # Prefetch a block that is freed soon. If a reader was descheduled during its pin, many blocks have waited
            # so long that they have left the CPU caches.
            fetch_to_write(space_at(v.base, <uint32_t>v.retired[v.retired.first + 12]))
        retired = v.retired[v.retired.first]
        v.retired.drop_first()
        if retired >> 32 == TREE:
            # Free a whole tree later, so that single blocks, which may still be in the CPU caches, are reused first.
            reclaim_later(v, retired, v.marks[v.marks.first].version, 0)
        else:
            dispose(v, retired, v.marks[v.marks.first].version, 0)
        limit -= 1
    return limit


cdef uint64_t free_replaced(Versions* v, uint64_t limit) noexcept nogil:
    while limit and not v.replaced.empty() and v.replaced[v.replaced.first].version <= v.passed:
        space_give(v.space, space_at(v.base, v.replaced[v.replaced.first].record), sizeof(Root))
        v.replaced.drop_first()
        limit -= 1
    return limit


cdef uint64_t free_kept(Versions* v, uint64_t limit) noexcept nogil:
    """Free the blocks that ended holds have kept, or pass them to older holds. Returns the unused part of `limit`."""
    cdef Hold* over
    cdef uint64_t retired
    while limit and v.ended.size and not v.failed:
        over = v.ended.data[v.ended.size - 1]
        limit -= 1
        if over.kept.empty():
            v.ended.size -= 1
            over.kept.release()
            free(over)
            continue
        if over.kept.first + 4 < over.kept.end:
            fetch_to_write(space_at(v.base, <uint32_t>over.kept[over.kept.end - 5]))
        retired = over.kept[over.kept.end - 1]
        over.kept.drop_last()
        dispose(v, retired, over.root.version + 1, 0)
    return limit


cdef void free_some(Versions* v, uint64_t limit) noexcept nogil:
    limit = free_replaced(v, free_retired(v, limit))
    while limit and (v.tasks.size or v.ended.size) and not v.failed:
        if v.tasks.size:
            run_task(v)
            limit -= 1
        else:
            limit = free_kept(v, limit)


cdef bint anything_to_free(const Versions* v) noexcept nogil:
    return not v.failed and (
        v.tasks.size != 0 or v.ended.size != 0
        or first_mark_has_passed(v)
        or (not v.replaced.empty() and v.replaced[v.replaced.first].version <= v.passed))


cdef bint versions_tidy(Versions* v, uint32_t limit) noexcept nogil:
    # relaxed: a change of the holds that this load misses is seen by the next call
    if not v.marks.empty() or not v.replaced.empty() or v.gate.changes.load(memory_order_relaxed) != v.changes:
        scan_readers(v)
    elif v.tasks.size == 0 and v.ended.size == 0 and v.space.emptied == 0:
        return False            # nothing to free: the common case, since the main loop calls this in every pass
    free_some(v, limit)
    return space_tidy(v.space, EMPTIED_AT_ONCE) or anything_to_free(v)


# ---------------------------------------------------------------------------------------------------------- retiring

cdef inline void retire(Versions* v, uint64_t retired) noexcept nogil:
    v.retired.add(retired)      # `versions_ready` has reserved the capacity


cdef void retire_node(Versions* v, Node* node) noexcept nogil:
    if is_fresh(v, node.birth):
        free_node(v, node)
    else:
        v.retired_bytes += allocated_bytes(node_bytes(node.level, node.capacity, node.skip))
        retire(v, retired_of(v, node, NODE))


cdef void retire_item(Versions* v, Item* item, bint inside) noexcept nogil:
    if inside and item.form == FORM_TREES:
        # Never freed at once: even a new item's trees may share blocks with older states.
        retire(v, retired_of(v, item, ITEM_INSIDE))
    elif is_fresh(v, item.birth):
        free_item(v, item)
    else:
        v.retired_bytes += allocated_bytes(item_bytes(item))
        retire(v, retired_of(v, item, ITEM))


cdef void retire_tree(Versions* v, uint32_t root) noexcept nogil:
    if root:
        retire(v, root | <uint64_t>TREE << 32)


cdef void versions_note_copy(Versions* v, Item* copy) noexcept nogil:
    if not is_fresh(v, copy.birth):
        retire(v, retired_of(v, copy, COPY))


cdef bint versions_ready(Versions* v, uint64_t bytes, uint32_t steps) noexcept nogil:
    if v.failed or not space_ready(v.space, bytes + <uint64_t>steps * STEP_BYTES + sizeof(Root)):
        return False
    return v.retired.reserve(<uint64_t>steps * RETIRED_PER_STEP + KEYSPACES * 2 + 1)


# ------------------------------------------------------------------------------------------------------------ rollback

cdef void versions_save(Versions* v, Savepoint* into) noexcept nogil:
    into.root = v.head
    into.floor = v.floor
    into.retired_to = v.retired.end
    v.floor = v.head.version + 1


cdef void go_back(Versions* v, const Root* to, uint64_t retired_to) noexcept nogil:
    """Roll the head back to `to`, and free the blocks that were born after it.

    Those blocks must be freed at once: their version numbers will be used again, and the older blocks that they point to
    may be freed at any later time.
    """
    cdef size_t floor = v.tasks.size
    cdef const Database* now
    cdef int32_t d
    cdef uint64_t i
    for i in range(retired_to, v.retired.end):
        # A COPY entry names a relocated item, which has kept the original's `birth`. The code below frees only blocks
        # born after `to`, so give the copy the head's version. That write is safe: `retire_item` cannot have freed a
        # copy with so old a `birth`, and no reader sees the copy, which was never published.
        if v.retired[i] >> 32 == COPY:
            (<Item*>space_at(v.base, <uint32_t>v.retired[i])).birth = v.head.version
    for d in range(KEYSPACES):
        now = &v.head.databases[d]
        if now.keys:
            reclaim_later(v, now.keys | <uint64_t>TREE << 32, NO_VERSION, to.version)
        if now.ends:
            reclaim_later(v, now.ends | <uint64_t>TREE << 32, NO_VERSION, to.version)
    do_all_above(v, floor)
    while v.retired.end != retired_to:
        dispose(v, v.retired[v.retired.end - 1], NO_VERSION, to.version)
        v.retired.drop_last()
        do_all_above(v, floor)
    while not v.marks.empty() and v.marks[v.marks.end - 1].version > to.version:
        v.marks.drop_last()
    v.head = to[0]


cdef void versions_return(Versions* v, const Savepoint* to) noexcept nogil:
    go_back(v, &to.root, to.retired_to)
    v.floor = to.floor


cdef bint versions_seal(Versions* v, uint64_t index) noexcept nogil:
    cdef Sealed sealed
    cdef Mark mark
    cdef uint64_t before
    if not v.sealed.reserve(v.sealed.size + 1) or not v.marks.reserve(1):
        return False
    v.head.index = index
    sealed.retired_end = v.retired.end
    sealed.record = <Root*>space_take(v.space, sizeof(Root))
    sealed.record[0] = v.head
    v.sealed.push(sealed)
    before = v.retired.first if v.marks.empty() else v.marks[v.marks.end - 1].retired_end
    if v.retired.end != before:
        mark.version = v.head.version
        mark.retired_end = v.retired.end
        v.marks.add(mark)
    v.floor = v.head.version + 1
    return True


cdef void versions_forget(Versions* v, uint64_t index) noexcept nogil:
    # relaxed: only this thread stores `published`
    cdef const Root* to = <const Root*>space_at(v.base, v.shared.published.load(memory_order_relaxed))
    cdef uint64_t retired_to = v.committed_retired
    while v.sealed.size > v.sealed_from and v.sealed.data[v.sealed.size - 1].record.index > index:
        v.sealed.size -= 1
        space_give(v.space, v.sealed.data[v.sealed.size].record, sizeof(Root))
    if v.sealed.size > v.sealed_from:
        to = v.sealed.data[v.sealed.size - 1].record
        retired_to = v.sealed.data[v.sealed.size - 1].retired_end
    go_back(v, to, retired_to)
    v.floor = v.head.version + 1


# -------------------------------------------------------------------------------------------------------- publishing

cdef bint versions_commit(Versions* v, uint64_t index) noexcept nogil:
    cdef uint32_t before = v.shared.published.load(memory_order_relaxed)    # relaxed: only this thread stores `published`
    cdef Root* record = NULL
    cdef Replaced replaced
    while v.sealed_from < v.sealed.size and v.sealed.data[v.sealed_from].record.index <= index:
        if record != NULL:
            # Only the last state of this commit is published, so no reader ever sees this earlier root.
            space_give(v.space, record, sizeof(Root))
        record = v.sealed.data[v.sealed_from].record
        v.committed_retired = v.sealed.data[v.sealed_from].retired_end
        v.sealed_from += 1
    if v.sealed_from == v.sealed.size:
        v.sealed.clear()
        v.sealed_from = 0
    elif v.sealed_from > 64 and v.sealed_from * 2 > v.sealed.size:
        v.sealed.remove(0, v.sealed_from)
        v.sealed_from = 0
    if record == NULL:
        return False
    v.committed = record.version
    # release: pairs with the readers' loads of `published` and `newest`, so a reader that loads either sees the whole state
    v.shared.published.store(space_offset(v.base, record), memory_order_release)
    v.shared.newest.store(record.version, memory_order_release)
    # Orders the stores above before `scan_readers` reads the pin slots, and pairs with the compare-and-swap in
    # `take_free_slot`. A reader that the scan misses will find this root, or a later one.
    fence_all()
    replaced.record = before
    # Keep the old root while any reader pins its version. `record.version` alone would not ensure that: a loaded
    # snapshot may have the same version as the root that it replaces.
    replaced.version = max(record.version, (<const Root*>space_at(v.base, before)).version + 1)
    if not v.replaced.push(replaced):
        v.failed = True
    scan_readers(v)
    free_some(v, changes_made(v) - v.counted + FREED_BESIDES)
    v.counted = changes_made(v)
    return True


cdef inline int32_t take_free_slot(Slots* slots, const Shared* shared) noexcept nogil:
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


cdef int32_t slots_try_take(Slots* slots, const Shared* shared) noexcept nogil:
    return take_free_slot(slots, shared)


cdef int32_t slots_take(Slots* slots, const Shared* shared) noexcept nogil:
    cdef int32_t number
    while True:
        number = take_free_slot(slots, shared)
        if number >= 0:
            return number
        let_others_run()


cdef const Root* versions_pin(Versions* v, int32_t* slot) noexcept nogil:
    slot[0] = slots_take(&v.shared.slots, v.shared)
    # seq_cst: orders this load after taking the slot; pairs with the fence in versions_commit
    return <const Root*>space_at(v.base, v.shared.published.load(memory_order_seq_cst))


cdef void versions_unpin(Versions* v, int32_t slot) noexcept nogil:
    # release: pairs with the load in slots_oldest, so this reader's reads finish before the writer frees anything
    v.shared.slots.readers[slot].version.store(NO_VERSION, memory_order_release)


cdef Hold* versions_hold(Versions* v, const Root* root) noexcept nogil:
    cdef Hold* hold = <Hold*>calloc(1, sizeof(Hold))
    cdef size_t at
    if hold == NULL:
        return NULL
    hold.root = root[0]
    gate_enter(v.gate)
    at = v.holds.size
    while at > 0 and v.holds.data[at - 1].root.version > root.version:
        at -= 1
    if not v.holds.insert(at, hold):
        free(hold)
        hold = NULL
    gate_changed(v.gate)
    gate_leave(v.gate)
    return hold


cdef void hold_end(Versions* v, Hold* hold) noexcept nogil:
    """End a hold. A hold that the writer has not seen yet is freed here, which leaves the writer no work."""
    cdef size_t at
    gate_enter(v.gate)
    hold.over = True
    if hold.known:
        gate_changed(v.gate)
    else:
        at = v.holds.size
        while v.holds.data[at - 1] != hold:
            at -= 1
        v.holds.remove(at - 1)
        free(hold)
    gate_leave(v.gate)


# --------------------------------------------------------------------------------------------------------- lifecycle

cdef Versions* versions_new(Space* space) noexcept nogil:
    cdef Versions* v = <Versions*>calloc(1, sizeof(Versions))
    cdef Root* record
    if v == NULL:
        return NULL
    v.space = space
    v.base = space.base
    v.gate = gate_new()
    if v.gate == NULL or not space_ready(space, 2 * sizeof(Shared)):
        gate_free(v.gate)
        free(v)
        return NULL
    v.shared = shared_begin(space_take(space, sizeof(Shared)))
    record = <Root*>space_take(space, sizeof(Root))
    memset(record, 0, sizeof(Root))
    # release: a reader that loads `published` sees the zeroed root
    v.shared.published.store(space_offset(v.base, record), memory_order_release)
    v.floor = 1
    return v


cdef void discard_holds(Vec[Hold*]* holds) noexcept nogil:
    cdef size_t i
    for i in range(holds.size):
        holds.data[i].kept.release()
        free(holds.data[i])


cdef void free_blocks(Versions* v) noexcept nogil:
    cdef uint64_t i
    versions_forget(v, 0)
    for i in range(v.holds.size):
        v.holds.data[i].over = True
    gate_changed(v.gate)
    note_holds(v)
    while v.ended.size:
        # `free_kept` stops after a failed allocation. Clear the flag and go on, so that only the blocks that could not
        # be queued are leaked.
        v.failed = False
        free_kept(v, NO_VERSION)
    while not v.retired.empty():
        dispose(v, v.retired[v.retired.end - 1], NO_VERSION, 0)
        v.retired.drop_last()
        do_all_above(v, 0)
    for i in range(<uint64_t>KEYSPACES):
        reclaim_later(v, v.head.databases[i].keys | <uint64_t>TREE << 32, NO_VERSION, 0)
        reclaim_later(v, v.head.databases[i].ends | <uint64_t>TREE << 32, NO_VERSION, 0)
    do_all_above(v, 0)
    v.passed = NO_VERSION
    free_replaced(v, NO_VERSION)
    # relaxed: there are no readers left
    space_give(v.space, space_at(v.base, v.shared.published.load(memory_order_relaxed)), sizeof(Root))
    space_give(v.space, v.shared, sizeof(Shared))


cdef void versions_free(Versions* v) noexcept nogil:
    if v == NULL:
        return
    if v.pinned_elsewhere == NULL:
        free_blocks(v)
    else:
        # Free no blocks, because other processes may still read them (A8 in design 0012). The kernel frees the memory
        # when the last process unmaps it.
        discard_holds(&v.holds)
        discard_holds(&v.ended)
    v.replaced.release()
    v.holds.release()
    v.seen.release()
    v.ended.release()
    v.sealed.release()
    v.marks.release()
    v.tasks.release()
    v.retired.release()
    gate_free(v.gate)
    free(v)
