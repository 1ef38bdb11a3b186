"""Builds a state from the contents of a dump, without recording any effect.

`load_string` creates the item of a string. A collection is begun, gathered element by element, and then turned into an
item. `load_items` inserts the items into their database.

These functions are fastest for keys and elements in ascending order, but take any order. A repeated key or element replaces
the earlier one. After a failure, only `builder_release` and `discard_items` may follow.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memset

from tenure._store.tree.compiled cimport (
    BY_KEY, FORM_PLAIN, FORM_TREES, MAX_NODE_ENTRIES, MAX_PACKED_BYTES, MAX_PACKED_ELEMENTS, PACKED_HEADER_BYTES,
    CollectionTrees, Database, ElementSpan, byteswap64, key_compare, packed_append, packed_begin, packed_count, packed_find,
    packed_next_offset, packed_span_at, retire_item, retire_tree, tree_append, tree_append_leaf, unretired_bytes,
)


cdef Item* append_to_expiries_only(Versions* v, uint32_t* root, uint32_t shape, Item* item) noexcept nogil:
    """The `TreePut` for a new item that is already in its database's key tree."""
    return <Item*>NULL if shape == BY_KEY else tree_append(v, root, shape, item)


cdef bint load_leaf(Head* h, uint32_t database, Item** items) noexcept nogil:
    """Try to append MAX_NODE_ENTRIES items to the database's key tree as one leaf. Returns whether that was possible."""
    cdef Database* d = &h.versions.head.databases[database]
    cdef uint64_t before = unretired_bytes(h.versions)
    if not reserve_for_effect(h, items[0].key_size, 1) or not tree_append_leaf(h.versions, &d.keys, items):
        return False
    d.bytes += unretired_bytes(h.versions) - before
    return True


cdef bint load_items(Head* h, uint32_t database, Item** items, uint32_t count) noexcept nogil:
    """Insert up to MAX_NODE_ENTRIES items. Returns False if out of memory, but takes ownership of the items even then."""
    cdef bint are_in_key_tree = count == MAX_NODE_ENTRIES and load_leaf(h, database, items)
    cdef uint32_t i
    for i in range(count):
        if not reserve_for_effect(h, items[i].key_size, 3):
            if not are_in_key_tree:
                discard_items(h, items + i, count - i)
            return False
        insert_item(h, database, items[i], NULL, True, append_to_expiries_only if are_in_key_tree else tree_append)
    return True


cdef void discard_items(Head* h, Item** items, uint32_t count) noexcept nogil:
    """Retire up to MAX_NODE_ENTRIES loaded items that are in no tree. Call it before `h.versions` is freed."""
    cdef uint32_t i
    for i in range(count):
        retire_item(h.versions, items[i], True)  # the last successful `reserve_for_effect` call reserved the capacity


cdef Item* load_string(Head* h, Key key, int64_t expiry_ms, Key value) noexcept nogil:
    """Return a new item for `load_items`, or null if out of memory."""
    cdef uint64_t sort_prefix = byteswap64(<uint64_t>expiry_ms)
    if not reserve_for_effect(h, <uint64_t>key.size + value.size, 1):
        return NULL
    return string_item_new(h.versions, <char*>&sort_prefix, key, TYPE_STRING, value)


cdef bint builder_begin(CollectionBuilder* g, uint32_t type) noexcept nogil:
    g.type = type
    return packed_begin(&g.packed)


cdef inline bint may_append_packed(const CollectionBuilder* g, Key element, Key value) noexcept nogil:
    """Whether the element fits after the packed ones, and replaces none of them. The limits are those of `put_element`."""
    cdef uint32_t cut = sort_prefix_bytes(g.type), count = packed_count(g.packed.data)
    cdef ElementSpan span
    if g.packed.size + element.size + value.size + 6 > MAX_PACKED_BYTES or count >= MAX_PACKED_ELEMENTS:
        return False
    if count and key_compare(g.last_key, element) >= 0:
        return False
    # A sorted set is in order even if it repeats a member under a higher score.
    return cut == 0 or not packed_find(g.packed.data, without_sort_prefix(element, g.type), cut, &span)


cdef void builder_unpack(Head* h, CollectionBuilder* g) noexcept nogil:
    cdef const char* packed = g.packed.data
    cdef uint32_t at = PACKED_HEADER_BYTES
    cdef ElementSpan span
    while at < g.packed.size:
        span = packed_span_at(packed, at)
        at = packed_next_offset(&span)
        tree_put_element(
            h, &g.trees, g.type, Key(packed + span.key_offset, span.key_size),
            Key(packed + at - span.value_size, span.value_size), tree_append)


cdef bint builder_add(Head* h, CollectionBuilder* g, Key element, Key value) noexcept nogil:
    cdef bint has_trees = g.trees.root != 0
    if not has_trees and may_append_packed(g, element, value):
        packed_append(&g.packed, element, value, digest_of_pair(element, value))
        g.last_key = Key(g.packed.data + g.packed.size - value.size - element.size, element.size)
        return True
    if not reserve_for_effect(h, 2 * (<uint64_t>element.size + value.size), 6 if has_trees else 4 + 2 * MAX_PACKED_ELEMENTS):
        return False
    if not has_trees:
        builder_unpack(h, g)
    tree_put_element(h, &g.trees, g.type, element, value, tree_append)
    return True


cdef Item* load_built_collection(Head* h, Key key, int64_t expiry_ms, CollectionBuilder* g) noexcept nogil:
    """Return the finished collection as a new item for `load_items`, or null if out of memory."""
    cdef uint64_t sort_prefix = byteswap64(<uint64_t>expiry_ms)
    cdef Item* item
    if not reserve_for_effect(h, key.size, 1):
        return NULL
    if g.trees.root:
        item = item_new(h.versions, <char*>&sort_prefix, key, g.type, FORM_TREES, <char*>&g.trees, sizeof(CollectionTrees))
    else:
        item = item_new(h.versions, <char*>&sort_prefix, key, g.type, FORM_PLAIN, g.packed.data, <uint32_t>g.packed.size)
    memset(&g.trees, 0, sizeof(CollectionTrees))  # the item now owns the trees
    return item


cdef void builder_release(Head* h, CollectionBuilder* g) noexcept nogil:
    """Frees the buffer, and retires the elements of an unfinished collection. Call it before `h.versions` is freed."""
    # If a load stops mid-collection, no key refers to these trees. The last `reserve_for_effect` call reserved the capacity.
    retire_tree(h.versions, g.trees.by_sort_prefix)
    retire_tree(h.versions, g.trees.root)
    g.packed.release()
