"""The effects that set, change or remove a whole value, or change its expiry."""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from tenure._store.tree.compiled cimport (
    FORM_BLOB, FORM_PLAIN, IS_RESERVED, SORT_PREFIX_BYTES, StoredBlob, byteswap64, digest_bytes, item_content, item_value,
    key_class, put_bytes, put_varint, space_offset,
)


cdef bint put_string(Head* h, uint32_t database, Key key, int64_t expiry_ms, Key value) noexcept nogil:
    cdef uint64_t sort_prefix = byteswap64(<uint64_t>expiry_ms)
    if not check_value_size(h, database, value.size, 0) or not reserve_for_effect(h, <uint64_t>key.size * 2 + value.size, 3):
        return False
    log_key_effect(h, EFFECT_STRING, database, key)
    if h.log_entry != NULL:
        put_varint(h.log_entry, <uint64_t>expiry_ms)
        put_bytes(h.log_entry, value)
    put_item(h, database, string_item_new(h.versions, <char*>&sort_prefix, key, TYPE_STRING, value), True)
    return True


cdef bint drop_key(Head* h, uint32_t database, Key key) noexcept nogil:
    cdef const Item* item = find_in_head(h, database, key)
    # A claimed key may be about to exist. The effect makes the leader undo the request, and retry it later (held_writes.pyx).
    if item == NULL and not is_claimed(h.versions.base, &h.versions.head, database, key):
        return True
    if not check_value_size(h, database, 0, 0) or not reserve_for_effect(h, key.size, 2):
        return False
    log_key_effect(h, EFFECT_DROP, database, key)
    if item == NULL:
        return True
    if database == 0 and not 0 < expiry_of(item) <= <int64_t>h.versions.head.time_ms and not key_class(item) & IS_RESERVED:
        h.versions.head.last_deletion = h.versions.head.version
    note_removal(h, database, item)
    remove_item(h, database, key, True)
    return True


cdef inline bint change_expiry(Head* h, uint32_t kind, uint32_t database, Key key, int64_t expiry_ms) noexcept nogil:
    cdef Item* item = find_in_head(h, database, key)
    cdef size_t noted = h.changed_keys.size
    if item == NULL or read_item_expiry(item) == expiry_ms:
        return True
    if not check_value_size(h, database, 0, 0) or not reserve_for_effect(h, <uint64_t>key.size * 2, 3):
        return False
    log_key_effect(h, kind, database, key)
    if h.log_entry != NULL:
        put_varint(h.log_entry, <uint64_t>expiry_ms)
    cdef Contents contents = Contents(digest_of_contents(h.versions.base, item), True)
    if kind == EFFECT_RENEWAL:
        h.changed_keys.size = noted     # no keyspace event
    else:
        note_result(h, database, key, item, contents.digest)
    put_known_item(h, database, clone_item(h.versions, item, expiry_ms, key), &contents, False)
    return True


cdef bint set_expiry(Head* h, uint32_t database, Key key, int64_t expiry_ms) noexcept nogil:
    return change_expiry(h, EFFECT_EXPIRY, database, key, expiry_ms)


cdef bint renew_key(Head* h, uint32_t database, Key key, int64_t expiry_ms) noexcept nogil:
    """Like `set_expiry`, but neither watchers nor subscribers are notified."""
    return change_expiry(h, EFFECT_RENEWAL, database, key, expiry_ms)


cdef bint splice_string(Head* h, uint32_t database, Key key, uint64_t at, uint64_t gone, Key bytes) noexcept nogil:
    cdef Item* item = find_in_head(h, database, key)
    cdef Versions* v = h.versions
    cdef Key before = Key(b"", 0)
    cdef uint64_t sort_prefix = 0, size, kept
    cdef uint32_t offset
    cdef StoredBlob* blob
    cdef Item* fresh
    cdef char* into
    if item != NULL:
        before = value_bytes(v.base, item)
        memcpy(&sort_prefix, item_content(item), SORT_PREFIX_BYTES)
    gone = min(gone, before.size - at if before.size > at else 0)
    kept = before.size - at - gone if before.size > at + gone else 0
    size = at + bytes.size + kept
    if not check_value_size(h, database, size, before.size) or not reserve_for_effect(h, <uint64_t>key.size * 2 + size, 3):
        return False
    log_key_effect(h, EFFECT_SPLICE, database, key)
    if h.log_entry != NULL:
        put_varint(h.log_entry, at)
        put_varint(h.log_entry, gone)
        put_bytes(h.log_entry, bytes)
    if size <= MAX_INLINE_BYTES:
        fresh = item_new(v, <char*>&sort_prefix, key, TYPE_STRING, FORM_PLAIN, NULL, <uint32_t>size)
        into = item_value(fresh)
        blob = NULL
    else:
        blob = stored_blob_new(v, size)
        offset = space_offset(v.base, blob)
        fresh = item_new(v, <char*>&sort_prefix, key, TYPE_STRING, FORM_BLOB, <char*>&offset, sizeof(offset))
        into = <char*>(blob + 1)
        h.copied_bytes += size - bytes.size
    memcpy(into, before.bytes, min(at, <uint64_t>before.size))
    if at > before.size:
        memset(into + before.size, 0, at - before.size)
    memcpy(into + at, bytes.bytes, bytes.size)
    if kept:
        memcpy(into + at + bytes.size, before.bytes + at + gone, kept)
    if blob != NULL:
        blob.digest = digest_bytes(into, size, 0)
    cdef Contents contents = Contents(digest_of_contents(v.base, fresh), False)
    note_result(h, database, key, fresh, contents.digest)
    put_known_item(h, database, fresh, &contents, True)
    return True
