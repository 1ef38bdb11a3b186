"""The memory layout of items, nodes, blobs and roots in a space, with accessors and no other logic.

An *item* is a key with its value, immutable once readers can see it. Some keys have an 8-byte sort prefix (`front`) that
only one of two trees uses. A key with a TTL is in the key tree without the prefix, and in the expiry tree with it. A
member of a sorted set is in one tree by member and in another by score. Both trees share the same item.

    item    birth u64, key_size u32, value_size u16, form u8, type u8, key (its first `front` bytes included), value

A *node* is an array of up to 32 entries after the common prefix of its keys:

    node    birth u64, skip u32, level u8, capacity u8, count u8, shape u8, prefix (to 8 bytes),
            heads: of leaves u32, else u64; children u32 (inner nodes); items u32 (inner nodes: separators); counts u32 (inner)

A *head* is the next bytes of a key after the prefix, as a number that orders like them, so that a search reads keys
only where heads are equal. Entry 0 of an inner node has no separator. `shape` tells where keys begin and whose the
items are.
"""

from libc.stdint cimport int64_t, uint16_t, uint32_t, uint64_t, uint8_t
from libc.string cimport memcmp

from tenure._store.tree.space cimport space_at

cdef enum:
    ENTRIES = 32                # of a node, at most
    STEP = 4                    # a node's capacity grows in steps of this size
    MAX_LEVELS = 24
    MAX_SKIP = 1024             # the longest common prefix that a node stores
    DATABASES = 17              # 16 that clients choose from, and one of the group's own
    OWN_DATABASE = 16
    KEYSPACES = 33              # the databases, and one more for each that clients choose from (field_ends.pxd)

cdef enum Shape:
    # Bits: SHORT = keys begin after an item's first 8 bytes; BORROWS = the items belong to another tree.
    BY_ALL = 0
    BY_KEY = 1                  # SHORT
    BY_FRONT = 2                # BORROWS

cdef enum:
    SHORT = 1
    BORROWS = 2
    FRONT_BYTES = 8

cdef enum Form:
    # How an item keeps its value.
    FORM_PLAIN = 0              # the bytes
    FORM_BLOB = 1               # the offset of a Blob, which others may refer to as well
    FORM_TREES = 2              # a Trees: a collection
    FORM_SEPARATOR = 3          # of an inner node: no value

cdef struct Item:
    uint64_t birth              # the version that made it
    uint32_t key_size           # including the sort prefix, if any
    uint16_t value_size
    uint8_t form                # Form
    uint8_t type                # the value's data type

cdef struct Blob:
    uint32_t references         # from items; only the writer's thread changes it
    uint32_t size
    uint64_t digest

cdef struct Trees:
    # The value of a collection that is too large for one item.
    uint32_t root
    uint32_t by_front           # the same items in another order; 0 = there is none
    uint64_t digest             # sum over the elements
    uint64_t bytes              # the memory of their nodes and items

cdef struct Node:
    uint64_t birth
    uint32_t skip
    uint8_t level               # 0 = leaf
    uint8_t capacity
    uint8_t count
    uint8_t shape

cdef struct Database:
    uint32_t keys               # tree BY_KEY; 0 = empty
    uint32_t ends               # tree BY_FRONT of the keys with a TTL
    uint64_t digest             # sum over the keys
    uint64_t bytes              # the memory of its nodes and items, with all that is in them

cdef enum KeyClass:
    # Bits of what decides whether a policy may evict a key.
    HAS_TTL = 1
    IS_RESERVED = 2             # its name begins with "tenure:"
    KEY_CLASSES = 4

cdef struct Weights:
    uint32_t units[4]           # by KeyClass: the memory of a database's items with all that is in them, in 16 bytes

cdef struct Root:
    # A whole state.
    uint64_t version            # the number of atomic writes that produced it
    uint64_t index              # the log entry that produced it
    uint64_t time_ms            # a lower bound on the group's time from now on
    int64_t offset_ms           # the date, which is Unix time as the group sees it, minus the group's time
    Database databases[KEYSPACES]
    Weights weights[DATABASES]

cdef struct Key:
    const char* bytes
    uint32_t size


cdef inline uint32_t field_ends_of(uint32_t database) noexcept nogil:
    """The keyspace with the TTLs of the hash fields in a client's database."""
    return DATABASES + database


cdef inline Node* node_at(const char* base, uint32_t offset) noexcept nogil:
    return <Node*>space_at(base, offset)


cdef inline Item* item_at(const char* base, uint32_t offset) noexcept nogil:
    return <Item*>space_at(base, offset)


cdef inline uint32_t padded_prefix_bytes(uint32_t skip) noexcept nogil:
    return (skip + 7) & ~<uint32_t>7


cdef inline char* node_prefix(const Node* n) noexcept nogil:
    return <char*>(n + 1)


cdef inline uint64_t* inner_heads(const Node* n) noexcept nogil:
    return <uint64_t*>(node_prefix(n) + padded_prefix_bytes(n.skip))


cdef inline uint32_t* leaf_heads(const Node* n) noexcept nogil:
    return <uint32_t*>(node_prefix(n) + padded_prefix_bytes(n.skip))


cdef inline uint32_t* node_children(const Node* n) noexcept nogil:
    return <uint32_t*>(inner_heads(n) + n.capacity)


cdef inline uint32_t* node_items(const Node* n) noexcept nogil:
    return node_children(n) + n.capacity if n.level else leaf_heads(n) + n.capacity


cdef inline uint32_t* node_counts(const Node* n) noexcept nogil:
    return node_children(n) + 2 * n.capacity


cdef inline uint64_t node_bytes(uint32_t level, uint32_t capacity, uint32_t skip) noexcept nogil:
    return sizeof(Node) + padded_prefix_bytes(skip) + capacity * (20 if level else 8)


cdef inline char* item_content(const Item* item) noexcept nogil:
    return <char*>(item + 1)


cdef inline char* item_value(const Item* item) noexcept nogil:
    return item_content(item) + item.key_size


cdef inline uint64_t item_bytes(const Item* item) noexcept nogil:
    return sizeof(Item) + <uint64_t>item.key_size + item.value_size


cdef inline Key item_key(const Item* item, uint32_t shape) noexcept nogil:
    cdef Key key
    cdef uint32_t cut = (shape & SHORT) * FRONT_BYTES
    key.bytes = item_content(item) + cut
    key.size = item.key_size - cut
    return key


cdef inline uint32_t key_class(const Item* item) noexcept nogil:
    """For an item of a database, whose sort prefix is its expiry."""
    cdef bint is_reserved = item.key_size >= FRONT_BYTES + 7 and memcmp(item_content(item) + FRONT_BYTES, b"tenure:", 7) == 0
    return ((<const uint64_t*>item_content(item))[0] != 0) * HAS_TTL + is_reserved * IS_RESERVED
