"""An intrusive search tree: its nodes are embedded in their owners, so no operation allocates or fails.

Nodes are ordered by two numbers, and then by their address. A hash of the address is a node's priority, which keeps the tree
balanced whatever the numbers are. A zeroed struct holds an empty tree.
"""

from libc.stdint cimport uint64_t, uintptr_t

cdef struct TreapNode:
    uint64_t major
    uint64_t minor
    TreapNode* left
    TreapNode* right

cdef struct Treap:
    TreapNode* root
    size_t size


cdef inline uint64_t treap_priority(const TreapNode* node) noexcept nogil:
    cdef uint64_t mixed = <uint64_t><uintptr_t>node * 0x9E3779B97F4A7C15ULL
    return (mixed ^ mixed >> 32) * 0x9E3779B97F4A7C15ULL


cdef inline bint treap_precedes(const TreapNode* node, uint64_t major, uint64_t minor, const TreapNode* address) noexcept nogil:
    if node.major != major:
        return node.major < major
    return node.minor < minor if node.minor != minor else <uintptr_t>node < <uintptr_t>address


cdef inline TreapNode** treap_link_towards(TreapNode* parent, const TreapNode* node) noexcept nogil:
    return &parent.right if treap_precedes(parent, node.major, node.minor, node) else &parent.left


cdef inline void treap_insert(Treap* tree, TreapNode* node, uint64_t major, uint64_t minor) noexcept nogil:
    cdef TreapNode** link = &tree.root
    cdef TreapNode** lower = &node.left
    cdef TreapNode** higher = &node.right
    cdef uint64_t priority = treap_priority(node)
    node.major, node.minor = major, minor
    while link[0] != NULL and treap_priority(link[0]) > priority:
        link = treap_link_towards(link[0], node)
    cdef TreapNode* rest = link[0]
    link[0] = node
    while rest != NULL:         # split the subtree that the node has displaced
        if treap_precedes(rest, major, minor, node):
            lower[0] = rest
            lower = &rest.right
            rest = rest.right
        else:
            higher[0] = rest
            higher = &rest.left
            rest = rest.left
    lower[0] = higher[0] = NULL
    tree.size += 1


cdef inline void treap_remove(Treap* tree, TreapNode* node) noexcept nogil:
    """Remove a node, which must be in the tree."""
    cdef TreapNode** link = &tree.root
    cdef TreapNode* lower = node.left
    cdef TreapNode* higher = node.right
    while link[0] != node:
        link = treap_link_towards(link[0], node)
    while lower != NULL and higher != NULL:
        if treap_priority(lower) > treap_priority(higher):
            link[0] = lower
            link = &lower.right
            lower = lower.right
        else:
            link[0] = higher
            link = &higher.left
            higher = higher.left
    link[0] = lower if lower != NULL else higher
    tree.size -= 1


cdef inline TreapNode* treap_seek(
        const Treap* tree, uint64_t major, uint64_t minor, const TreapNode* address) noexcept nogil:
    cdef TreapNode* node = tree.root
    cdef TreapNode* found = NULL
    while node != NULL:
        if treap_precedes(node, major, minor, address):
            node = node.right
        else:
            found, node = node, node.left
    return found


cdef inline TreapNode* treap_first(const Treap* tree) noexcept nogil:
    return treap_seek(tree, 0, 0, NULL)


cdef inline TreapNode* treap_next(const Treap* tree, const TreapNode* node) noexcept nogil:
    return treap_seek(tree, node.major, node.minor, node + 1)


cdef inline TreapNode* treap_find(const Treap* tree, uint64_t major, uint64_t minor) noexcept nogil:
    """Return the first node that has this `major`, and at least this `minor`; null if there is none."""
    cdef TreapNode* node = treap_seek(tree, major, minor, NULL)
    return node if node != NULL and node.major == major else NULL
