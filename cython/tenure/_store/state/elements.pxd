# Access to a collection's elements, whether they are packed into one value or stored in trees.
#
# An element has a key and a value. The key may have an 8-byte *sort prefix*, such as the score of a sorted set's
# member. Each data type gives keys and values its own meaning; here they are ordered bytes. Any thread may read a pinned or
# held state (`tree/versions.pxd`), and all returned pointers point into that state.

from libc.stdint cimport int32_t, uint32_t, uint64_t

from tenure._store.tree.compiled cimport MAX_PACKED_ELEMENTS, Cursor, ElementSpan, Item, Key

cdef enum Type:
    TYPE_NONE = 0
    TYPE_STRING = 1
    TYPE_LIST = 2
    TYPE_SET = 3
    TYPE_SORTED_SET = 4
    TYPE_HASH = 5
    TYPE_STREAM = 6

cdef struct Element:
    Key key                     # the element's key, including the sort prefix
    Key value

cdef struct ElementWalk:
    const char* base
    const char* packed          # the packed value; null if the collection is in trees, and `cursor` has the position
    ElementSpan spans[MAX_PACKED_ELEMENTS + 1]
    int32_t count
    int32_t at                  # the current index in `spans`; if below 0 or at least `count`, the walk is past an end
    Cursor cursor

cdef inline uint32_t sort_prefix_bytes(uint32_t type) noexcept nogil:
    return 8 if type == TYPE_SORTED_SET else 0

cdef inline bint is_packed(const Item* item) noexcept nogil:
    return item.type > TYPE_STRING and item.form == 0

# The value of an item that is not a collection: inline, or in its blob.
cdef Key value_bytes(const char* base, const Item* item) noexcept nogil
cdef uint64_t elements_count(const char* base, const Item* item) noexcept nogil
# Finds an element by its key without the sort prefix. False if there is none.
cdef bint element_find(const char* base, const Item* item, Key key, Element* element) noexcept nogil
# Returns the root of the collection's tree that is ordered by keys without the sort prefix; 0 if the collection is
# packed.
cdef uint32_t elements_tree(const Item* item) noexcept nogil
# How many elements sort before `key`. `key` includes the sort prefix.
cdef uint64_t count_elements_below(const char* base, const Item* item, Key key) noexcept nogil

# These iterate over the elements in order. `walk_seek` goes to the first element not below `key`, which includes the sort
# prefix or a part of it.
cdef void walk_first(ElementWalk* w, const char* base, const Item* item) noexcept nogil
cdef void walk_last(ElementWalk* w, const char* base, const Item* item) noexcept nogil
cdef void walk_seek(ElementWalk* w, const char* base, const Item* item, Key key) noexcept nogil
cdef void walk_select(ElementWalk* w, const char* base, const Item* item, uint64_t rank) noexcept nogil
# reads the current element; False past either end
cdef bint walk_element(const ElementWalk* w, Element* element) noexcept nogil
cdef void walk_next(ElementWalk* w) noexcept nogil
cdef void walk_previous(ElementWalk* w) noexcept nogil
