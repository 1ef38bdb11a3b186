"""Reads collections through one interface, whether they are packed or stored in trees."""

from libc.stdint cimport int32_t, uint32_t, uint64_t
from libc.string cimport memcpy

from tenure._store.tree.compiled cimport (
    BY_SORT_PREFIX, FORM_BLOB, PACKED_HEADER_BYTES, CollectionTrees, StoredBlob, blob_of_item, cursor_first, cursor_item,
    cursor_last, cursor_next, cursor_previous, cursor_seek, cursor_select, item_key, item_value, key_compare, packed_count,
    packed_digest, packed_find, packed_next_offset, packed_span_at, tree_count, tree_find, tree_rank,
)


cdef Key value_bytes(const char* base, const Item* item) noexcept nogil:
    cdef Key value
    cdef StoredBlob* blob
    if item.form == FORM_BLOB:
        blob = blob_of_item(base, item)
        value.bytes = <const char*>(blob + 1)
        value.size = blob.size
    else:
        value.bytes = item_value(item)
        value.size = item.value_size
    return value


cdef inline CollectionTrees trees_of(const Item* item) noexcept nogil:
    cdef CollectionTrees trees
    memcpy(&trees, item_value(item), sizeof(CollectionTrees))
    return trees


cdef inline uint32_t ordered_tree(const Item* item) noexcept nogil:
    """Return the collection's tree that is ordered by whole keys, including any sort prefix."""
    cdef CollectionTrees trees = trees_of(item)
    return trees.by_sort_prefix if trees.by_sort_prefix else trees.root


cdef uint64_t elements_count(const char* base, const Item* item) noexcept nogil:
    return packed_count(item_value(item)) if is_packed(item) else tree_count(base, trees_of(item).root)


cdef uint32_t elements_tree(const Item* item) noexcept nogil:
    return 0 if is_packed(item) else trees_of(item).root


cdef uint64_t elements_digest(const Item* item) noexcept nogil:
    return packed_digest(item_value(item)) if is_packed(item) else trees_of(item).digest


cdef inline void element_at(const char* bytes, const ElementSpan* span, Element* element) noexcept nogil:
    element.key.bytes = bytes + span.key_offset
    element.key.size = span.key_size
    element.value.bytes = element.key.bytes + span.key_size
    element.value.size = span.value_size


cdef inline void element_from_item(const char* base, const Item* item, Element* element) noexcept nogil:
    element.key = item_key(item, BY_SORT_PREFIX)
    element.value = value_bytes(base, item)


cdef bint element_find(const char* base, const Item* item, Key key, Element* element) noexcept nogil:
    cdef ElementSpan span
    cdef Item* found
    if is_packed(item):
        if not packed_find(item_value(item), key, sort_prefix_bytes(item.type), &span):
            return False
        element_at(item_value(item), &span, element)
        return True
    found = tree_find(base, trees_of(item).root, key)
    if found == NULL:
        return False
    element_from_item(base, found, element)
    return True


cdef uint64_t count_elements_below(const char* base, const Item* item, Key key) noexcept nogil:
    cdef ElementWalk w
    if not is_packed(item):
        return tree_rank(base, ordered_tree(item), key)
    walk_seek(&w, base, item, key)
    return w.at


# ------------------------------------------------------------------------------------------------------------ walking

cdef bint walk_init(ElementWalk* w, const char* base, const Item* item) noexcept nogil:
    """Initialise the iterator `w`. Returns whether the collection is packed, and if so fills `w.spans`."""
    cdef uint32_t at = PACKED_HEADER_BYTES
    cdef int32_t i
    w.base = base
    w.packed = NULL
    if not is_packed(item):
        return False
    w.packed = item_value(item)
    w.count = packed_count(w.packed)
    for i in range(w.count):
        w.spans[i] = packed_span_at(w.packed, at)
        at = packed_next_offset(&w.spans[i])
    return True


cdef void walk_first(ElementWalk* w, const char* base, const Item* item) noexcept nogil:
    if walk_init(w, base, item):
        w.at = 0
    else:
        cursor_first(&w.cursor, base, ordered_tree(item))


cdef void walk_last(ElementWalk* w, const char* base, const Item* item) noexcept nogil:
    if walk_init(w, base, item):
        w.at = w.count - 1
    else:
        cursor_last(&w.cursor, base, ordered_tree(item))


cdef void walk_seek(ElementWalk* w, const char* base, const Item* item, Key key) noexcept nogil:
    cdef Element element
    if not walk_init(w, base, item):
        cursor_seek(&w.cursor, base, ordered_tree(item), key)
        return
    w.at = 0
    while walk_element(w, &element) and key_compare(element.key, key) < 0:
        w.at += 1


cdef void walk_select(ElementWalk* w, const char* base, const Item* item, uint64_t rank) noexcept nogil:
    if walk_init(w, base, item):
        w.at = <int32_t>rank if rank < <uint64_t>w.count else w.count
    else:
        cursor_select(&w.cursor, base, ordered_tree(item), rank)


cdef bint walk_element(const ElementWalk* w, Element* element) noexcept nogil:
    cdef Item* item
    if w.packed != NULL:
        if w.at < 0 or w.at >= w.count:
            return False
        element_at(w.packed, &w.spans[w.at], element)
        return True
    item = cursor_item(&w.cursor)
    if item == NULL:
        return False
    element_from_item(w.base, item, element)
    return True


cdef void walk_next(ElementWalk* w) noexcept nogil:
    if w.packed != NULL:
        w.at += 1
    else:
        cursor_next(&w.cursor)


cdef void walk_previous(ElementWalk* w) noexcept nogil:
    if w.packed != NULL:
        w.at -= 1
    else:
        cursor_previous(&w.cursor)
