# The memory layout of items, nodes, blobs and roots in a space (`space.pxd`), with accessors and no other logic.
#
# An *item* is a key with its value, immutable once readers can see it. Some keys begin with an 8-byte *sort prefix*,
# so that two trees can share one item in different orders: one tree ignores the prefix, and the other sorts by it.
# The sort prefix of a database's key is its expiry, and that of a sorted set's member is its score.
#
#     item    birth u64, key_size u32, value_size u16, form u8, type u8, key (including its sort prefix), value
#
# A *node* is an array of up to 32 entries after the common prefix of its keys:
#
#     node    birth u64, skip u32, level u8, capacity u8, count u8, shape u8, prefix (padded to a multiple of 8 bytes),
#             heads: leaves u32, else u64; children u32 (inner nodes); items u32 (inner nodes: separators); counts u32 (inner)
#
# A key's *head* is its first bytes after the node's prefix, as a number that sorts like those bytes. A search compares
# heads, and reads whole keys only where heads are equal. A *separator* is the key that divides two children of an inner node;
# entry 0 has none. `prefix_size` is the length of the node's common prefix. `shape` says whether keys include the sort
# prefix, and whether this tree owns the items. `birth` is the version of the state that created the item or node
# (`versions.pxd`).

from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcmp, strlen

cdef enum:
    MAX_NODE_ENTRIES = 32       # the maximum number of entries in a node
    CAPACITY_STEP = 4           # a node's capacity grows by this many entries at a time
    MAX_LEVELS = 24
    MAX_PREFIX_BYTES = 1024     # the longest common prefix that a node stores
    DATABASE_COUNT = 17         # 16 for clients, and one for the group's internal records
    INTERNAL_DATABASE = 16
    # The number of keyspaces (elements of `Root.databases`): the 17 databases, plus one for each client database, which
    # stores the TTLs of that database's hash fields (state/field_ends.pxd), plus one for claims (state/claims.pxd).
    KEYSPACE_COUNT = 34
    CLAIMS_KEYSPACE = 33
    CLAIM_FILTER_WORDS = 8

cdef enum TreeShape:
    # How a tree uses its items. Bits: OMITS_SORT_PREFIX = keys omit the 8-byte sort prefix; BORROWS_ITEMS = another tree
    # owns the items.
    BY_FULL_KEY = 0
    BY_KEY = 1                  # the OMITS_SORT_PREFIX bit: the tree owns its items, and ignores their sort prefix
    BY_SORT_PREFIX = 2          # the BORROWS_ITEMS bit: the tree sorts another tree's items by their sort prefix

cdef enum:
    OMITS_SORT_PREFIX = 1
    BORROWS_ITEMS = 2
    SORT_PREFIX_BYTES = 8

cdef enum ValueForm:
    # How an item keeps its value.
    FORM_PLAIN = 0              # the value's bytes are in the item
    FORM_BLOB = 1               # the item has the offset of a Blob: a long value, which several items may share
    FORM_TREES = 2              # the item has a `CollectionTrees` struct: the value is a large collection
    FORM_SEPARATOR = 3          # no value: the item is a separator key in an inner node

cdef struct Item:
    uint64_t birth              # the version of the store in which the item was created
    uint32_t key_size           # the key's size in bytes, including the sort prefix, if any
    uint16_t value_size
    uint8_t form                # how the value is stored: a `ValueForm`
    uint8_t type                # the value's data type

cdef struct StoredBlob:
    uint32_t references         # how many items refer to the blob; only the writer thread changes the count
    uint32_t size
    uint64_t digest

cdef struct CollectionTrees:
    # The value of a collection that is too large for one item.
    uint32_t root
    uint32_t by_sort_prefix     # the root of a second tree of the same items, ordered by sort prefix; 0 = there is none
    uint64_t digest             # the sum of the elements' digests
    uint64_t bytes              # the memory of both trees' nodes and items

cdef struct Node:
    uint64_t birth
    uint32_t prefix_size
    uint8_t level               # 0 = leaf
    uint8_t capacity
    uint8_t count
    uint8_t shape

cdef struct Database:
    uint32_t keys               # the root of the key tree (shape BY_KEY); 0 = empty
    uint32_t expiries           # the root of the expiry tree (shape BY_SORT_PREFIX), which has the keys with a TTL
    uint64_t digest             # the sum of the digests of all keys, with their values
    uint64_t bytes              # the memory of the database's nodes and items, including blobs and collections

cdef enum KeyClass:
    # Bit flags for the properties of a key that decide whether an eviction policy may evict it.
    HAS_TTL = 1
    IS_RESERVED = 2             # the key begins with "tenure:"
    IS_CACHE_ENTRY = 4          # the value is a string, and the key is named like a cache's (state/cache_entries.pxd)
    KEY_CLASS_COUNT = 8

cdef struct KeyClassSizes:
    # The memory of a database's items, including their blobs and collections, in units of 16 bytes. The index is a
    # combination of KeyClass bits.
    uint32_t units[8]

cdef struct Root:
    # One whole state of the store: the roots of all its trees.
    uint64_t version            # the number of atomic writes that produced this state
    uint64_t index              # the index of the log entry that produced this state
    uint64_t time_ms            # the latest reading of the group's clock that was logged up to this state
    int64_t date_offset_ms      # add this to the group's time to get the date (Unix time as the group sees it)
    # The last version that dropped an unexpired key of database 0, other than a reserved one. Later drops in the journal are
    # expiries. Not dumped, since the journal begins again after a load.
    uint64_t last_deletion
    Database databases[KEYSPACE_COUNT]
    KeyClassSizes class_sizes[DATABASE_COUNT]
    uint64_t claim_filter[CLAIM_FILTER_WORDS]   # a bit for the hash of each claimed key, and of some that were released
    uint64_t released_claims                    # how many were released since the filter was rebuilt

cdef struct Key:
    const char* bytes
    uint32_t size


cdef inline Key literal_key(const char* literal) noexcept nogil:
    return Key(literal, <uint32_t>strlen(literal))


cdef inline Key zero_prefixed_key(const char* literal) noexcept nogil:
    """`literal` must begin with a zero byte, and contain no other."""
    return Key(literal, <uint32_t>(1 + strlen(literal + 1)))


cdef inline uint32_t field_expiry_keyspace(uint32_t database) noexcept nogil:
    """Return the index in `Root.databases` that stores the hash fields' TTLs for the client database `database`."""
    return DATABASE_COUNT + database


cdef inline Node* node_at(const char* base, uint32_t offset) noexcept nogil:
    return <Node*>space_at(base, offset)


cdef inline Item* item_at(const char* base, uint32_t offset) noexcept nogil:
    return <Item*>space_at(base, offset)


cdef inline uint32_t padded_prefix_bytes(uint32_t skip) noexcept nogil:
    return (skip + 7) & ~<uint32_t>7


cdef inline char* node_prefix(const Node* n) noexcept nogil:
    return <char*>(n + 1)


cdef inline uint64_t* inner_heads(const Node* n) noexcept nogil:
    return <uint64_t*>(node_prefix(n) + padded_prefix_bytes(n.prefix_size))


cdef inline uint32_t* leaf_heads(const Node* n) noexcept nogil:
    return <uint32_t*>(node_prefix(n) + padded_prefix_bytes(n.prefix_size))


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
    cdef uint32_t cut = (shape & OMITS_SORT_PREFIX) * SORT_PREFIX_BYTES
    key.bytes = item_content(item) + cut
    key.size = item.key_size - cut
    return key


cdef inline uint32_t key_class(const Item* item) noexcept nogil:
    """Return a key's bits HAS_TTL and IS_RESERVED. `item` must be a key of a database, whose sort prefix is its expiry."""
    cdef bint is_reserved = item.key_size >= SORT_PREFIX_BYTES + strlen(b"tenure:") and memcmp(
        item_content(item) + SORT_PREFIX_BYTES, b"tenure:", strlen(b"tenure:")) == 0
    return ((<const uint64_t*>item_content(item))[0] != 0) * HAS_TTL + is_reserved * IS_RESERVED
