"""An ordered map of byte strings whose older versions stay: a copy-on-write B+tree.

A tree is the offset of its root node; 0 is the empty tree. Reading needs the space's first address and a root that is held
(`versions.pxd`), on any thread. Changing makes new nodes for the path from the root to the key, or changes those in place
that no other version shares; only the writer does it, and never fails after `versions_ready`.

Order is that of the bytes, shorter first. Counts of every subtree give ranks in logarithmic time.
"""

from libc.stdint cimport int32_t, uint32_t, uint64_t

from tenure._store.tree.node cimport MAX_LEVELS, Item, Key, Node
from tenure._store.tree.versions cimport Versions

cdef struct Cursor:
    const char* base
    const Node* nodes[MAX_LEVELS]
    int32_t at[MAX_LEVELS]
    int32_t depth               # 0: past an end


cdef int key_compare(Key a, Key b) noexcept nogil      # below 0, 0, above 0

cdef inline bint keys_equal(Key a, Key b) noexcept nogil:
    return a.size == b.size and key_compare(a, b) == 0

# ---- reading: any thread

cdef Item* tree_find(const char* base, uint32_t root, Key key) noexcept nogil          # null: not there
cdef uint64_t tree_count(const char* base, uint32_t root) noexcept nogil
cdef uint64_t tree_rank(const char* base, uint32_t root, Key key) noexcept nogil       # how many keys are below it
cdef Item* tree_select(const char* base, uint32_t root, uint64_t rank) noexcept nogil  # rank < count
# At the first item, the last, the first whose key is not below `key`, or the one of a rank. depth 0 when there is none.
cdef void cursor_first(Cursor* c, const char* base, uint32_t root) noexcept nogil
cdef void cursor_last(Cursor* c, const char* base, uint32_t root) noexcept nogil
cdef void cursor_seek(Cursor* c, const char* base, uint32_t root, Key key) noexcept nogil
cdef void cursor_select(Cursor* c, const char* base, uint32_t root, uint64_t rank) noexcept nogil
cdef Item* cursor_item(const Cursor* c) noexcept nogil                                 # null past an end
cdef void cursor_next(Cursor* c) noexcept nogil
cdef void cursor_back(Cursor* c) noexcept nogil


# ---- changing: the writer

# Puts an item where its key says and returns the one that was there, or null. The caller retires the old item, which
# may be in another tree as well. `shape`: of the tree, for its first node.
cdef Item* tree_put(Versions* v, uint32_t* root, uint32_t shape, Item* item) noexcept nogil
# Takes the item of a key out and returns it, or null; the caller retires it.
cdef Item* tree_remove(Versions* v, uint32_t* root, Key key) noexcept nogil

cdef struct Removal:
    # Decides about an item, and may retire it. It must change no tree.
    bint (*takes)(void* context, Item* item) noexcept nogil
    void* context

# Offers the items with first <= rank < end to `removal`, in order, and takes out those that it accepts. Each node is changed
# once. It calls `versions_ready` itself. False: memory ran out, and only some items were offered.
cdef bint tree_remove_among(Versions* v, uint32_t* root, uint64_t first, uint64_t end, Removal removal) noexcept nogil
