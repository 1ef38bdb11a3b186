"""Exposes one database's versioned tree to Python, with compiled loops for tests and benchmarks.

One thread changes a `VersionedMap`; `watch_rounds` may run concurrently on others. `store_fault` and `slabs_taken` inspect
a whole store.
"""

cimport cython
from libc.stdint cimport int32_t, int64_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy

from tenure._core.compiled cimport clock_monotonic_ns
from tenure._store.compiled cimport KeyValueMachine
from tenure._store.tree.block_queue cimport BlockQueue
from tenure._store.tree.compiled cimport (
    BY_FULL_KEY, BY_KEY, FORM_PLAIN, FORM_TREES, KEYSPACE_COUNT, MAX_NODE_ENTRIES, OMITS_SORT_PREFIX, SORT_PREFIX_BYTES,
    CollectionTrees, Cursor, Database, Hold, Item, Key, Node, Region, Root, Savepoint, Space, Versions, cursor_first,
    cursor_item, cursor_last, cursor_next, cursor_previous, cursor_seek, cursor_select, hold_end, inner_heads, item_at,
    item_content, item_key, item_trees, item_value, key_compare, leaf_heads, node_at, node_children, node_counts,
    node_items, node_prefix, retire_item, retire_tree, space_allocate, space_free, space_new, tree_count, tree_find,
    tree_put, tree_rank, tree_remove, versions_commit, versions_discard_after, versions_free, versions_hold, versions_new,
    versions_pin, versions_reclaim, versions_reserve, versions_roll_back, versions_save, versions_seal, versions_unpin,
)


cdef Key key_from_bytes(bytes data):
    cdef Key key
    key.bytes = data
    key.size = <uint32_t>len(data)
    return key


cdef Item* item_new(Versions* v, uint32_t shape, Key key, const char* value, uint32_t size) noexcept nogil:
    cdef uint32_t cut = (shape & OMITS_SORT_PREFIX) * SORT_PREFIX_BYTES
    cdef Item* item = <Item*>space_allocate(v.space, sizeof(Item) + cut + key.size + size)
    item.birth = v.head.version
    item.key_size = cut + key.size
    item.value_size = <uint16_t>size
    item.form = FORM_PLAIN
    item.type = 0
    memcpy(item_content(item), b"\0\0\0\0\0\0\0\0", cut)
    memcpy(item_content(item) + cut, key.bytes, key.size)
    memcpy(item_value(item), value, size)
    return item


cdef object key_to_bytes(Key key):
    return (<char*>key.bytes)[:key.size]


cdef object value_to_bytes(const Item* item):
    return item_value(item)[:item.value_size]


cdef uint32_t decode_item_number(const Item* item) noexcept nogil:
    """Return the number repeated in a value, or 0 if it is missing or torn."""
    cdef uint32_t number, other
    cdef uint32_t at
    if item == NULL:
        return 0
    memcpy(&number, item_value(item), sizeof(number))
    for at in range(item.value_size // sizeof(number)):
        memcpy(&other, item_value(item) + at * sizeof(number), sizeof(number))
        if other != number:
            return 0
    return number


cdef str check_subtree(const char* base, const Node* n, Key* low, Key* high, uint64_t* count):
    """Describe the first defect in a subtree, or return None."""
    cdef int32_t i, begin = n.level != 0
    cdef uint64_t inside, total = 0
    cdef Key k, before, lower, upper
    cdef const Node* child
    if n.count == 0 or n.count > n.capacity or n.capacity > MAX_NODE_ENTRIES + 4:
        return f"{n.count} entries in room for {n.capacity}"
    for i in range(begin, n.count):
        k = item_key(item_at(base, node_items(n)[i]), n.shape)
        if k.size < n.prefix_size or memcmp(k.bytes, node_prefix(n), n.prefix_size):
            return f"{key_to_bytes(k)} does not begin with its node's prefix"
        if (inner_heads(n)[i] if n.level else leaf_heads(n)[i]) != (
                int.from_bytes(key_to_bytes(k)[n.prefix_size:].ljust(8, b"\0")[:8 if n.level else 4], "big")):
            return f"the head of {key_to_bytes(k)} is not its own"
        if i > begin and key_compare(before, k) >= 0:
            return f"{key_to_bytes(before)} stands before {key_to_bytes(k)}"
        if low != NULL and key_compare(low[0], k) > 0 or high != NULL and key_compare(k, high[0]) >= 0:
            return f"{key_to_bytes(k)} stands outside of its node's range"
        before = k
    if n.level == 0:
        count[0] = n.count
        return None
    for i in range(n.count):
        child = node_at(base, node_children(n)[i])
        if child.level != n.level - 1:
            return f"a node of level {child.level} below one of {n.level}"
        if i:
            lower = item_key(item_at(base, node_items(n)[i]), n.shape)
        if i + 1 < n.count:
            upper = item_key(item_at(base, node_items(n)[i + 1]), n.shape)
        fault = check_subtree(base, child, &lower if i else low, &upper if i + 1 < n.count else high, &inside)
        if fault is not None:
            return fault
        if inside != node_counts(n)[i]:
            return f"{inside} keys where {node_counts(n)[i]} are counted"
        total += inside
    count[0] = total
    return None


cdef str check_tree(const char* base, uint32_t root):
    cdef uint64_t count = 0
    if root == 0:
        return None
    fault = check_subtree(base, node_at(base, root), NULL, NULL, &count)
    if fault is None and count != tree_count(base, root):
        return "the root counts wrongly"
    return fault


cdef str check_collection(const char* base, const Item* item):
    cdef CollectionTrees trees = item_trees(item)
    if trees.by_sort_prefix and tree_count(base, trees.by_sort_prefix) != tree_count(base, trees.root):
        return "the two trees of a sorted set differ in size"
    return check_tree(base, trees.root) or check_tree(base, trees.by_sort_prefix)


def store_fault(KeyValueMachine machine not None) -> str | None:
    """Describe any defect in the head's trees, including collections. There must be no concurrent writes."""
    cdef const char* base = machine.store.versions.base
    cdef const Database* database
    cdef Cursor c
    cdef uint32_t i
    for i in range(<uint32_t>KEYSPACE_COUNT):
        database = &machine.store.versions.head.databases[i]
        fault = check_tree(base, database.keys) or check_tree(base, database.expiries)
        cursor_first(&c, base, database.keys)
        while fault is None and cursor_item(&c) != NULL:
            if cursor_item(&c).form == FORM_TREES:
                fault = check_collection(base, cursor_item(&c))
            cursor_next(&c)
        if fault is not None:
            return fault
    return None


def slabs_taken(KeyValueMachine machine not None) -> int:
    """Count a store's allocated slabs, including any leaked by a load."""
    cdef const Region* region = machine.store.space.region
    return region.slabs_high_water - region.slabs_free


def limit_allocator(KeyValueMachine machine not None, uint64_t limit_bytes) -> None:
    """Make a store, and each load that it begins afterwards, run out of memory at `limit_bytes`."""
    machine.store.space.limit = limit_bytes


@cython.final
cdef class NumberQueue:
    """A `BlockQueue` of numbers."""
    cdef BlockQueue[uint64_t] queue

    def __dealloc__(self):
        self.queue.release()

    def push(self, uint64_t number) -> None:
        """Append a number."""
        if not self.queue.push(number):
            raise MemoryError("no memory for a queue")

    def reserve(self, uint64_t count) -> None:
        """Reserve space for `count` more numbers."""
        if not self.queue.reserve(count):
            raise MemoryError("no memory for a queue")

    def drop_first(self) -> int:
        """Remove and return the first number."""
        self.check(self.queue.first)
        number = self.queue[self.queue.first]
        self.queue.drop_first()
        return number

    def drop_last(self) -> int:
        """Remove and return the last number."""
        self.check(self.queue.first)
        number = self.queue[self.queue.end - 1]
        self.queue.drop_last()
        return number

    def __getitem__(self, uint64_t position):
        self.check(position)
        return self.queue[position]

    cdef int check(self, uint64_t position) except -1:
        if not self.queue.first <= position < self.queue.end:
            raise IndexError(position)
        return 0

    @property
    def first(self) -> int: return self.queue.first
    @property
    def end(self) -> int: return self.queue.end


@cython.final
cdef class HeldMap:
    """A committed state that stays readable until `release`."""
    cdef VersionedMap map
    cdef Hold* hold

    def items(self) -> list:
        """Every key and value, in order."""
        return self.map.items_of(self.hold.root.databases[0].keys)

    def release(self) -> None:
        """Release the state. May be called more than once."""
        if self.hold != NULL:
            hold_end(self.map.versions, self.hold)
            self.hold = NULL


@cython.final
cdef class VersionedMap:
    """A map in database 0. Writes go to the head, and readers see committed states."""
    cdef Space* space
    cdef Versions* versions
    cdef uint32_t shape
    cdef list savepoints

    def __cinit__(self, *, uint64_t limit=0, bint shared=True, bint short=True):
        self.space = space_new(limit, shared)
        if self.space == NULL:
            raise MemoryError("no addresses for a store")
        self.versions = versions_new(self.space)
        if self.versions == NULL:
            raise MemoryError("no memory for versions")
        self.shape = BY_KEY if short else BY_FULL_KEY
        self.savepoints = []

    def __dealloc__(self):
        versions_free(self.versions)
        space_free(self.space)

    cdef list items_of(self, uint32_t root):
        cdef Cursor c
        cdef Item* item
        cdef list found = []
        cursor_first(&c, self.space.base, root)
        while True:
            item = cursor_item(&c)
            if item == NULL:
                return found
            found.append((key_to_bytes(item_key(item, self.shape)), value_to_bytes(item)))
            cursor_next(&c)

    cdef int begin(self, uint64_t size) except -1:
        if not versions_reserve(self.versions, size, 1):
            raise MemoryError("the store is full")
        self.versions.head.version += 1
        return 0

    def put(self, bytes key not None, bytes value not None) -> bytes | None:
        """Set a key in one atomic write, and return its old value."""
        cdef Item* old
        self.begin(len(key) + len(value) + 64 + 4096)      # new nodes included, so that a removal still fits afterwards
        old = tree_put(
            self.versions, &self.versions.head.databases[0].keys, self.shape,
            item_new(self.versions, self.shape, key_from_bytes(key), value, <uint32_t>len(value)))
        if old == NULL:
            return None
        before = value_to_bytes(old)
        retire_item(self.versions, old, True)
        return before

    def remove(self, bytes key not None) -> bytes | None:
        """Remove a key in one atomic write, and return its value."""
        cdef Item* old
        self.begin(0)
        old = tree_remove(self.versions, &self.versions.head.databases[0].keys, key_from_bytes(key))
        if old == NULL:
            return None
        before = value_to_bytes(old)
        retire_item(self.versions, old, True)
        return before

    def clear(self) -> None:
        """Drop all keys at once."""
        self.begin(0)
        retire_tree(self.versions, self.versions.head.databases[0].keys)
        self.versions.head.databases[0].keys = 0

    def get(self, bytes key not None) -> bytes | None:
        """Read a key from the head."""
        cdef Item* item = tree_find(self.space.base, self.versions.head.databases[0].keys, key_from_bytes(key))
        return None if item == NULL else value_to_bytes(item)

    def items(self) -> list:
        """The head's items, in order."""
        return self.items_of(self.versions.head.databases[0].keys)

    def committed(self) -> list:
        """The committed state, as a reader sees it."""
        cdef int32_t slot
        cdef const Root* root = versions_pin(self.versions, &slot)
        found = self.items_of(root.databases[0].keys)
        versions_unpin(self.versions, slot)
        return found

    def around(self, bytes key not None) -> tuple:
        """Return (rank, first key >= `key`, its predecessor, key at that rank) in the head."""
        cdef uint32_t root = self.versions.head.databases[0].keys
        cdef Cursor c
        cdef Item* at
        cdef uint64_t rank = tree_rank(self.space.base, root, key_from_bytes(key))
        cursor_seek(&c, self.space.base, root, key_from_bytes(key))
        at = cursor_item(&c)
        found = None if at == NULL else key_to_bytes(item_key(at, self.shape))
        if at == NULL:
            cursor_last(&c, self.space.base, root)
        else:
            cursor_previous(&c)
        at = cursor_item(&c)
        before = None if at == NULL else key_to_bytes(item_key(at, self.shape))
        cursor_select(&c, self.space.base, root, rank)
        at = cursor_item(&c)
        return rank, found, before, None if at == NULL else key_to_bytes(item_key(at, self.shape))

    def fault(self) -> str | None:
        """Check the head's tree and describe any defect."""
        return check_tree(self.space.base, self.versions.head.databases[0].keys)

    def save(self) -> None:
        """Set a savepoint for `undo`. May be nested."""
        cdef Savepoint savepoint
        versions_save(self.versions, &savepoint)
        self.savepoints.append((<char*>&savepoint)[:sizeof(Savepoint)])

    def undo(self) -> None:
        """Roll back to the last `save`."""
        cdef Savepoint savepoint
        cdef bytes saved = self.savepoints.pop()
        memcpy(&savepoint, <const char*>saved, sizeof(Savepoint))
        versions_roll_back(self.versions, &savepoint)

    def seal(self, uint64_t index) -> None:
        """Record that the head is the state after this entry."""
        self.savepoints.clear()
        if not versions_seal(self.versions, index):
            raise MemoryError("no memory to seal")

    def commit(self, uint64_t index) -> bool:
        """Make the states sealed up to this entry visible to readers."""
        return versions_commit(self.versions, index)

    def forget(self, uint64_t index) -> None:
        """Discard everything after that entry."""
        self.savepoints.clear()
        versions_discard_after(self.versions, index)

    def hold(self) -> HeldMap:
        """Hold the committed state until it is released."""
        cdef HeldMap held = HeldMap.__new__(HeldMap)
        cdef int32_t slot
        cdef const Root* root = versions_pin(self.versions, &slot)
        held.map = self
        held.hold = versions_hold(self.versions, root)
        versions_unpin(self.versions, slot)
        if held.hold == NULL:
            raise MemoryError("no memory for a hold")
        return held

    def pin(self) -> int:
        """Pin the committed state as a reader. Pass the result to `unpin`."""
        cdef int32_t slot
        versions_pin(self.versions, &slot)
        return slot

    def unpin(self, int32_t slot) -> None:
        versions_unpin(self.versions, slot)

    def tidy(self, uint32_t limit=1000) -> bool:
        """Free up to `limit` blocks that no reader can reach. Returns whether more are left."""
        return versions_reclaim(self.versions, limit)

    @property
    def version(self) -> int: return self.versions.head.version
    @property
    def bytes_in_use(self) -> int: return self.space.used_bytes

    @property
    def blocks_freed(self) -> int:
        """Total nodes, items and roots freed."""
        return self.space.frees

    def write_rounds(self, uint32_t rounds, uint32_t keys, uint16_t value_size) -> None:
        """In each round, fill every key's value with the round number, then commit."""
        cdef uint64_t index = self.versions.head.index
        cdef uint32_t turn, i, at
        cdef uint32_t[256] value
        cdef Key key
        cdef Item* old
        if not 4 <= value_size <= sizeof(value):
            raise ValueError("a value has room for a number, and 1024 bytes at most")
        key.size = sizeof(i)
        with nogil:
            for turn in range(1, rounds + 1):
                for at in range(256):
                    value[at] = turn
                self.versions.head.version += 1
                for i in range(keys):
                    if not versions_reserve(self.versions, 2048, 1):
                        break
                    key.bytes = <const char*>&i
                    old = tree_put(self.versions, &self.versions.head.databases[0].keys, self.shape,
                                   item_new(self.versions, self.shape, key, <const char*>value, value_size))
                    if old != NULL:
                        retire_item(self.versions, old, True)
                index += 1
                versions_seal(self.versions, index)
                versions_commit(self.versions, index)

    def watch_rounds(self, uint32_t rounds, uint32_t keys) -> tuple:
        """Read until `write_rounds` finishes. Returns (states seen, inconsistent states)."""
        cdef uint64_t states = 0, wrong = 0
        cdef uint32_t turn = 0, last = 0, i
        cdef int32_t slot
        cdef const Root* root
        cdef const Item* item
        cdef Key key
        key.size = sizeof(i)
        with nogil:
            while last < rounds:
                root = versions_pin(self.versions, &slot)
                for i in range(keys):
                    key.bytes = <const char*>&i
                    item = tree_find(self.space.base, root.databases[0].keys, key)
                    if i == 0:
                        turn = decode_item_number(item)
                    if decode_item_number(item) != turn:
                        wrong += 1
                        break
                versions_unpin(self.versions, slot)
                states += turn != last
                wrong += turn < last
                last = max(turn, last)
        return states, wrong

    def fill_ns(
            self, uint64_t count, uint64_t first, uint32_t value_size, uint64_t scatter=0x9E3779B97F4A7C15ULL, int
            every=32) -> int:
        """Time `count` inserts of 16-byte keys, committed in batches of `every`. `scatter=1` gives sequential keys."""
        cdef uint64_t i, index = self.versions.head.index
        cdef uint64_t[2] name
        cdef Key key
        cdef Item* old
        cdef char value[1024]
        cdef int64_t begun = clock_monotonic_ns()
        key.bytes = <const char*>name
        key.size = 16
        value_size = min(value_size, <uint32_t>1024)
        with nogil:
            for i in range(first, first + count):
                name[0] = i * scatter
                name[1] = name[0] * 31
                if not versions_reserve(self.versions, 2048, 1):
                    break
                self.versions.head.version += 1
                old = tree_put(self.versions, &self.versions.head.databases[0].keys, self.shape,
                               item_new(self.versions, self.shape, key, value, value_size))
                if old != NULL:
                    retire_item(self.versions, old, True)
                if (i + 1) % every == 0:
                    index += 1
                    versions_seal(self.versions, index)
                    versions_commit(self.versions, index)
            index += 1
            versions_seal(self.versions, index)
            versions_commit(self.versions, index)
        return clock_monotonic_ns() - begun
