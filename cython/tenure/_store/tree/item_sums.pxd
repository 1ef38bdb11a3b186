# An item's contribution to the digest and memory use of its database or collection.

from libc.stdint cimport uint64_t
from libc.string cimport memcpy


cdef extern from "tenure/_store/tree/digest.hpp" namespace "tenure" nogil:
    uint64_t digest_bytes(const char* bytes, size_t size, uint64_t seed) noexcept


cdef inline CollectionTrees item_trees(const Item* item) noexcept nogil:
    cdef CollectionTrees trees
    memcpy(&trees, item_value(item), sizeof(CollectionTrees))
    return trees


cdef inline uint64_t digest_of_value(const char* base, const Item* item) noexcept nogil:
    if item.form == FORM_BLOB:
        return blob_of_item(base, item).digest
    return digest_bytes(item_value(item), item.value_size, 0)


cdef inline uint64_t unretired_bytes(const Versions* v) noexcept nogil:
    """Return the bytes in use minus `retired_bytes`. Only the difference between two results is meaningful.

    Call this before and after changing a tree, to learn by how many bytes the tree's nodes have grown.
    """
    return v.space.used_bytes - v.retired_bytes


cdef inline uint64_t item_total_bytes(const char* base, const Item* item) noexcept nogil:
    """The memory of an item, including its blob or the trees of its collection."""
    cdef uint64_t bytes = allocated_bytes(item_bytes(item))
    if item.form == FORM_BLOB:
        return bytes + allocated_bytes(sizeof(StoredBlob) + <uint64_t>blob_of_item(base, item).size)
    return bytes + item_trees(item).bytes if item.form == FORM_TREES else bytes
