"""Cuts a range of elements out of a collection, much faster than one at a time. Only the writer may call it.

Each element is still visited, to subtract it from the collection's digest.
"""

from libc.stdint cimport uint64_t

from tenure._store.tree.compiled cimport (
    BY_FULL_KEY, BY_KEY, CollectionTrees, Cursor, Item, Key, RemovalFilter, Versions, cursor_item, cursor_next,
    cursor_select, digest_bytes, digest_of_value, item_content, item_key, item_total_bytes, key_compare, retire_item,
    tree_count, tree_remove, tree_remove_if, tree_select, unretired_bytes, versions_reserve,
)

cdef enum:
    VISITS_PER_REMOVAL = 16     # removing one item by its key costs about as much as visiting this many in a full pass

cdef struct MemberRange:
    # The first and last member of a range in a sorted set, both inclusive. The keys include the scores.
    Key first
    Key last

cdef struct CutContext:
    Versions* versions
    CollectionTrees* trees


cdef bint is_in_member_range(void* context, Item* item) noexcept nogil:
    cdef const MemberRange* bounds = <MemberRange*>context
    return (
        key_compare(item_key(item, BY_FULL_KEY), bounds.first) >= 0
        and key_compare(item_key(item, BY_FULL_KEY), bounds.last) <= 0)


cdef bint remove_members(Versions* v, CollectionTrees* trees, uint64_t first, uint64_t count) noexcept nogil:
    """Remove a range of elements from one of a sorted set's two trees: the one that is ordered by member.

    `first` and `count` are ranks in the order by score, so the range's items are scattered over the tree by member.
    """
    cdef uint64_t all = tree_count(v.base, trees.root), _i
    cdef MemberRange bounds
    cdef Cursor c
    cursor_select(&c, v.base, trees.by_sort_prefix, first)
    if count * VISITS_PER_REMOVAL > all:
        bounds.first = item_key(cursor_item(&c), BY_FULL_KEY)
        bounds.last = item_key(tree_select(v.base, trees.by_sort_prefix, first + count - 1), BY_FULL_KEY)
        return tree_remove_if(v, &trees.root, 0, all, RemovalFilter(is_in_member_range, &bounds))
    for _i in range(count):
        if not versions_reserve(v, 0, 1):
            return False
        tree_remove(v, &trees.root, item_key(cursor_item(&c), BY_KEY))
        cursor_next(&c)
    return True


cdef bint retire_element(void* context, Item* item) noexcept nogil:
    cdef Versions* v = (<CutContext*>context).versions
    cdef CollectionTrees* trees = (<CutContext*>context).trees
    cdef uint64_t before = unretired_bytes(v)
    trees.digest -= digest_bytes(item_content(item), item.key_size, digest_of_value(v.base, item))
    trees.bytes -= item_total_bytes(v.base, item)
    retire_item(v, item, False)
    # `cut_range` adds the whole change of `unretired_bytes` to `trees.bytes`. Cancel this item's part of that change, because
    # the item's memory was already subtracted above.
    trees.bytes -= unretired_bytes(v) - before
    return True


cdef bint cut_range(Versions* v, CollectionTrees* trees, uint64_t first, uint64_t count) noexcept nogil:
    """Removes `count` elements from the rank `first` on. The range must exist and not be empty. Returns False if memory
    ran out. Even then the caller must put `trees` back under the collection's key, and then roll the atomic write back.
    """
    cdef uint64_t before = unretired_bytes(v)
    cdef CutContext cut = CutContext(v, trees)
    cdef bint done = (trees.by_sort_prefix == 0 or remove_members(v, trees, first, count)) and tree_remove_if(
        v, &trees.by_sort_prefix if trees.by_sort_prefix else &trees.root, first, first + count,
        RemovalFilter(retire_element, &cut))
    trees.bytes += unretired_bytes(v) - before
    return done
