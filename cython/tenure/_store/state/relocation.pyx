"""Walks the head's trees incrementally, and copies blocks out of draining slabs."""

from libc.stdint cimport int32_t
from libc.string cimport memcpy

from tenure._store.tree.compiled cimport (
    BY_KEY, BY_SORT_PREFIX, FORM_BLOB, FORM_TREES, KEYSPACE_COUNT, MAX_LEVELS, MAX_SLAB_BLOCK_BYTES, CollectionTrees,
    Cursor, Database, Item, Key, Node, StoredBlob, Versions, blob_of_item, cursor_item, cursor_next, cursor_seek, is_fresh,
    item_at, item_bytes, item_key, item_value, keys_equal, node_bytes, node_children, node_items, retire_item, retire_node,
    space_allocate, space_is_draining, space_offset, versions_register_copy, versions_reserve,
)

cdef enum:
    COPY_COST = 4               # each copied block costs this much of `Relocation.budget`, plus 1 per BYTES_PER_COST
    BYTES_PER_COST = 64
    # The maximum number of root-to-leaf paths that moving one item can change. An element is in up to two trees (by key and by
    # score), and so is its collection (by key and by expiry).
    MAX_PATHS_PER_MOVE = 4


# ------------------------------------------------------------------------------------------------------------ copying

cdef void* copy_block(Relocation* r, Versions* v, const void* block, uint64_t bytes) noexcept nogil:
    r.budget -= COPY_COST + bytes // BYTES_PER_COST
    r.moved_bytes += bytes
    return memcpy(space_allocate(v.space, bytes), block, bytes)


cdef inline bint has_blob_to_move(const Versions* v, const Item* item) noexcept nogil:
    """Whether the item has an unshared blob in a draining slab.

    A shared blob is not moved, since each of its items would get a copy of its own.
    """
    cdef const StoredBlob* blob = blob_of_item(v.base, item) if item.form == FORM_BLOB else NULL
    return blob != NULL and space_is_draining(v.space, blob) and blob.references == 1


cdef Item* copy_item(Relocation* r, Versions* v, const Item* item) noexcept nogil:
    cdef Item* copy = <Item*>copy_block(r, v, item, item_bytes(item))
    cdef const StoredBlob* blob
    cdef uint32_t offset
    if has_blob_to_move(v, item):
        blob = blob_of_item(v.base, item)
        offset = space_offset(v.base, copy_block(r, v, blob, sizeof(StoredBlob) + <uint64_t>blob.size))
        memcpy(item_value(copy), &offset, sizeof(offset))
    elif item.form == FORM_BLOB:
        blob_of_item(v.base, item).references += 1
    versions_register_copy(v, copy)
    return copy


cdef inline uint32_t* item_link(const Cursor* c, int32_t depth) noexcept nogil:
    return &node_items(c.nodes[depth])[c.indexes[depth]]


cdef void make_path_writable(Relocation* r, Versions* v, uint32_t* link, Cursor* c) noexcept nogil:
    """Make the nodes on the cursor's path writable, by copying those that are shared or in a draining slab.

    `link` points to the tree's root.
    """
    cdef Node* node
    cdef int32_t depth
    for depth in range(c.depth):
        node = <Node*>c.nodes[depth]
        if not is_fresh(v, node.birth) or space_is_draining(v.space, node):
            node = <Node*>copy_block(r, v, node, node_bytes(node.level, node.capacity, node.prefix_size))
            retire_node(v, <Node*>c.nodes[depth])
            c.nodes[depth] = node
            link[0] = space_offset(v.base, node)
        node.birth = v.head.version
        if node.level:
            link = &node_children(node)[c.indexes[depth]]


cdef void relink(Relocation* r, Versions* v, uint32_t* root, Cursor* c, int32_t depth, const Item* copy) noexcept nogil:
    make_path_writable(r, v, root, c)
    item_link(c, depth)[0] = space_offset(v.base, copy)


cdef void move_path(Relocation* r, Versions* v, uint32_t* root, Cursor* c) noexcept nogil:
    """On the path from the root to the cursor's leaf, move each node and separator key that is in a draining slab."""
    cdef Item* separator
    cdef int32_t depth
    for depth in range(c.depth):
        if space_is_draining(v.space, c.nodes[depth]):
            make_path_writable(r, v, root, c)
        if c.nodes[depth].level and c.indexes[depth]:
            separator = item_at(v.base, item_link(c, depth)[0])
            if space_is_draining(v.space, separator):
                relink(r, v, root, c, depth, copy_item(r, v, separator))
                retire_item(v, separator, False)


cdef Item* move_item(Relocation* r, Versions* v, uint32_t* first, uint32_t* second, Cursor* c) noexcept nogil:
    """Replace the cursor's item by a copy in the tree `first`, and in `second` unless that is null.

    Returns the copy.
    """
    cdef Item* item = cursor_item(c)
    cdef Item* copy = copy_item(r, v, item)
    cdef Cursor other
    relink(r, v, first, c, c.depth - 1, copy)
    if second != NULL:
        cursor_seek(&other, v.base, second[0], item_key(item, BY_SORT_PREFIX))
        relink(r, v, second, &other, other.depth - 1, copy)
    retire_item(v, item, False)
    return copy


# ------------------------------------------------------------------------------------------------------------ walking

cdef inline Key bookmarked_key(const Bookmark* mark) noexcept nogil:
    return Key(mark.key.data, <uint32_t>mark.key.size) if mark.key.size else Key(b"", 0)


cdef void save_bookmark(Bookmark* mark, const Cursor* c) noexcept nogil:
    """Save the cursor's key in the bookmark. If that allocation fails, the next step walks this tree from its start."""
    cdef Key key = item_key(cursor_item(c), c.nodes[0].shape)
    mark.key.clear()
    mark.key.append(key.bytes, key.size)


cdef inline void reset_bookmark(Bookmark* mark, bint in_second_tree) noexcept nogil:
    mark.key.clear()
    mark.in_second_tree = in_second_tree


cdef bint visit_item(Relocation* r, Versions* v, uint32_t* first, uint32_t* second, Cursor* c) noexcept nogil:
    """Move the cursor's item and its contents out of draining slabs.

    Returns False if the item is a collection and the step ended before all its elements were visited.
    """
    cdef const Item* item = cursor_item(c)
    cdef CollectionTrees before, trees
    cdef bint is_done
    if item_bytes(item) > MAX_SLAB_BLOCK_BYTES:
        return True             # leave the item where it is: its key is too long to be worth copying in each step
    if item.form != FORM_TREES:
        if space_is_draining(v.space, item) or has_blob_to_move(v, item):
            move_item(r, v, first, second, c)
        return True
    if not keys_equal(item_key(item, BY_KEY), bookmarked_key(&r.key_position)):
        reset_bookmark(&r.element_position, False)
    memcpy(&before, item_value(item), sizeof(CollectionTrees))
    trees = before
    is_done = walk_both_trees(r, v, &trees.root, &trees.by_sort_prefix, &r.element_position)
    if trees.root != before.root or trees.by_sort_prefix != before.by_sort_prefix or space_is_draining(v.space, item):
        memcpy(item_value(move_item(r, v, first, second, c)), &trees, sizeof(CollectionTrees))
    return is_done


cdef bint walk_tree(Relocation* r, Versions* v, uint32_t* first, uint32_t* second, Bookmark* mark) noexcept nogil:
    """Continue the walk of the tree that the bookmark is in. Returns True if the walk reached the tree's end."""
    cdef uint32_t* root = second if mark.in_second_tree else first
    cdef bint is_new_leaf = True, is_in_both
    cdef Cursor c
    cursor_seek(&c, v.base, root[0], bookmarked_key(mark))
    while c.depth and r.budget > 0 and versions_reserve(
            v, (MAX_LEVELS + MAX_PATHS_PER_MOVE) * MAX_SLAB_BLOCK_BYTES, MAX_PATHS_PER_MOVE):
        r.budget -= 1
        if is_new_leaf:
            move_path(r, v, root, &c)
        if mark.in_second_tree:
            r.budget -= COPY_COST
            c.indexes[c.depth - 1] = c.nodes[c.depth - 1].count - 1
        else:
            is_in_both = second[0] != 0 and (mark == &r.element_position or expiry_of(cursor_item(&c)) != 0)
            if not visit_item(r, v, first, second if is_in_both else NULL, &c):
                break
        cursor_next(&c)
        is_new_leaf = c.depth != 0 and c.indexes[c.depth - 1] == 0
    if c.depth:
        save_bookmark(mark, &c)
    return c.depth == 0


cdef bint walk_both_trees(Relocation* r, Versions* v, uint32_t* first, uint32_t* second, Bookmark* mark) noexcept nogil:
    """Continue the walk of the two trees of a database or a collection.

    Returns True if both are done. The bookmark is then back at the beginning.
    """
    while walk_tree(r, v, first, second, mark):
        reset_bookmark(mark, not mark.in_second_tree)
        if not mark.in_second_tree:
            return True
    return False


cdef bint relocation_step(Relocation* r, Versions* v, int64_t budget) noexcept nogil:
    """Continues the walk, and returns True if it is complete. The head must be newer than every sealed state, and no
    savepoint may be open.
    """
    cdef Database* d
    r.budget = budget
    # Only blocks created at version `min_fresh_version` or later are changed in place, and the nodes that this step copies
    # must be among them. So lower `min_fresh_version`: the savepoint of a request that changed nothing may have raised it
    # above the head's version.
    v.min_fresh_version = min(v.min_fresh_version, v.head.version)
    while r.keyspace < KEYSPACE_COUNT:
        d = &v.head.databases[r.keyspace]
        if not walk_both_trees(r, v, &d.keys, &d.expiries, &r.key_position):
            return False
        r.keyspace += 1
    return True


cdef void relocation_reset(Relocation* r) noexcept nogil:
    """Frees the bookmarks. The next step begins a new walk."""
    r.key_position.key.release()
    r.element_position.key.release()
    r.key_position.in_second_tree = r.element_position.in_second_tree = False
    r.keyspace = 0
