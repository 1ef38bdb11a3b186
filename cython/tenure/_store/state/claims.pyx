"""Finds, makes and releases claims, and keeps the filter that spares most readers the search. See `claims.pxd`."""

from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memcmp, memcpy, memset

from tenure._store.tree.compiled cimport (
    BY_KEY, CLAIM_FILTER_WORDS, CLAIMS_KEYSPACE, Cursor, Item, Key, Root, cursor_first, cursor_item, cursor_next, cursor_seek,
    item_key, item_value, key_compare, put_bytes, put_varint, tree_count, tree_find,
)


cdef inline uint64_t claim_filter_bit(Key key) noexcept nogil:
    """Hash the start, the middle and the end of a key. That is cheap, and a collision costs only a search."""
    cdef uint64_t first = 0, middle = 0, last = 0
    if key.size >= 8:
        memcpy(&first, key.bytes, 8)
        memcpy(&middle, key.bytes + (key.size - 8) // 2, 8)
        memcpy(&last, key.bytes + key.size - 8, 8)
    elif key.size:
        first, middle, last = <uint8_t>key.bytes[0], <uint8_t>key.bytes[key.size // 2], <uint8_t>key.bytes[key.size - 1]
    first = (first * 31 + middle) * 31 + last
    return ((first ^ first >> 32) * <uint64_t>0x9E3779B97F4A7C15 >> 55) % (64 * CLAIM_FILTER_WORDS)


cdef const Item* find_claim(const char* base, const Root* root, Key key) noexcept nogil:
    cdef uint64_t bit = claim_filter_bit(key)
    if not root.claim_filter[bit // 64] >> bit % 64 & 1:
        return NULL
    return tree_find(base, root.databases[<int>CLAIMS_KEYSPACE].keys, key)


cdef bint is_claim_of(const Item* claim, Key id) noexcept nogil:
    return id.size == TRANSACTION_ID_BYTES and memcmp(item_value(claim), id.bytes, TRANSACTION_ID_BYTES) == 0


cdef const Item* find_claim_in_range(const char* base, const Root* root, Key first, Key end, Key own) noexcept nogil:
    cdef Cursor c
    cursor_seek(&c, base, root.databases[<int>CLAIMS_KEYSPACE].keys, first)
    while c.depth and (end.bytes == NULL or key_compare(item_key(cursor_item(&c), BY_KEY), end) < 0):
        if not is_claim_of(cursor_item(&c), own):
            return cursor_item(&c)
        cursor_next(&c)
    return NULL


cdef inline void add_to_claim_filter(Root* root, Key key) noexcept nogil:
    cdef uint64_t bit = claim_filter_bit(key)
    root.claim_filter[bit // 64] |= <uint64_t>1 << bit % 64


cdef void rebuild_claim_filter(const char* base, Root* root) noexcept nogil:
    cdef Cursor c
    memset(root.claim_filter, 0, sizeof(root.claim_filter))
    root.released_claims = 0
    cursor_first(&c, base, root.databases[<int>CLAIMS_KEYSPACE].keys)
    while c.depth:
        add_to_claim_filter(root, item_key(cursor_item(&c), BY_KEY))
        cursor_next(&c)


cdef bint put_claim(Head* h, Key key, Key claim) noexcept nogil:
    cdef Root* head = &h.versions.head
    cdef uint64_t no_expiry = 0
    if claim.size == 0 and find_in_head(h, CLAIMS_KEYSPACE, key) == NULL:
        return True
    if not reserve_for_effect(h, <uint64_t>key.size * 2 + claim.size, 3):
        return False
    if h.log_entry != NULL:
        put_varint(h.log_entry, EFFECT_CLAIM)
        put_bytes(h.log_entry, key)
        put_bytes(h.log_entry, claim)
    if claim.size:
        put_item(h, CLAIMS_KEYSPACE, string_item_new(h.versions, <char*>&no_expiry, key, TYPE_STRING, claim), True)
        add_to_claim_filter(head, key)
        return True
    remove_item(h, CLAIMS_KEYSPACE, key, True)
    head.released_claims += 1
    if head.released_claims >= tree_count(h.versions.base, head.databases[<int>CLAIMS_KEYSPACE].keys):
        rebuild_claim_filter(h.versions.base, head)
    return True
