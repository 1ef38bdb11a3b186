"""Finds the lock of an ephemeral key, and renews such a key. See `ephemeral_keys.pxd`."""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy

from tenure._core.vec cimport Vec
from tenure._store.tree.compiled cimport BY_KEY, INTERNAL_DATABASE, Item, Key, Root, item_key, literal_key

cdef enum:
    INTERNAL_KEY_BYTES = 1028   # no lock has a longer key

cdef Key EPHEMERAL_LOCK_PREFIX = Key(b"lock\0key:", 9)
cdef Key EDIT_RECORD_PREFIX = literal_key(b"edit")


cdef Key ephemeral_key_of(Key lock_key) noexcept nogil:
    cdef uint32_t size = EPHEMERAL_LOCK_PREFIX.size
    if lock_key.size < size or memcmp(lock_key.bytes, EPHEMERAL_LOCK_PREFIX.bytes, size) != 0:
        return Key(NULL, 0)
    return Key(lock_key.bytes + size, lock_key.size - size)


cdef Key join_internal_key(Key prefix, Key key, char* into) noexcept nogil:
    """Write both parts to a buffer of INTERNAL_KEY_BYTES. The result is empty if they do not fit."""
    cdef Vec[char] name
    name.borrow(into, INTERNAL_KEY_BYTES)
    name.put(prefix.bytes, prefix.size)
    name.put(key.bytes, key.size)
    return Key(into, 0 if name.failed else <uint32_t>name.size)


cdef const Item* find_internal_record(const char* base, const Root* root, Key prefix, Key key) noexcept nogil:
    cdef char memory[INTERNAL_KEY_BYTES]
    cdef Key name = join_internal_key(prefix, key, memory)
    return key_find(base, root, INTERNAL_DATABASE, name) if name.size else <Item*>NULL


cdef inline bint has_bond(const Item* item, const Item* lock) noexcept nogil:
    return item != NULL and lock != NULL and item.type == TYPE_STRING and expiry_of(item) == expiry_of(lock)


cdef bint is_bound_to(const char* base, const Root* root, Key key, const Item* lock) noexcept nogil:
    return has_bond(key_find(base, root, 0, key), lock)


cdef const Item* lock_bound_to(const char* base, const Root* root, uint32_t database, const Item* item) noexcept nogil:
    """Return the lock to which `item` is bound, or null if it is not an ephemeral key."""
    if database != 0 or expiry_of(item) == NEVER:
        return NULL
    cdef const Item* lock = find_internal_record(base, root, EPHEMERAL_LOCK_PREFIX, item_key(item, BY_KEY))
    return lock if has_bond(item, lock) else <const Item*>NULL


cdef inline uint64_t leading_version(const char* base, const Item* record) noexcept nogil:
    """Return a lock's token, or the version in an edit record; 0 if there is no record."""
    cdef uint64_t version = 0
    if record != NULL and value_bytes(base, record).size >= sizeof(version):
        memcpy(&version, value_bytes(base, record).bytes, sizeof(version))
    return version


cdef uint64_t last_change_version(const char* base, const Root* root, uint32_t database, const Item* item) noexcept nogil:
    cdef const Item* lock = lock_bound_to(base, root, database, item)
    # Only the lock's own requests write both in one atomic write.
    if lock == NULL or lock.birth != item.birth:
        return item.birth
    # An earlier holder's expired edit record may still exist, but its version is below this holder's token.
    return max(
        leading_version(base, lock),
        leading_version(base, find_internal_record(base, root, EDIT_RECORD_PREFIX, item_key(item, BY_KEY))))


cdef bint drop_edit_record(Head* h, Key key) noexcept nogil:
    cdef char memory[INTERNAL_KEY_BYTES]
    return drop_key(h, INTERNAL_DATABASE, join_internal_key(EDIT_RECORD_PREFIX, key, memory))


cdef bint renew_bound_key(Head* h, Key key, int64_t expiry_ms) noexcept nogil:
    cdef char memory[INTERNAL_KEY_BYTES]
    cdef const char* base = h.versions.base
    cdef const Item* item = find_in_head(h, 0, key)
    if expiry_of(item) == expiry_ms:    # the item stays, and its version with it
        return True
    cdef uint64_t changed = last_change_version(base, &h.versions.head, 0, item)
    if changed != leading_version(base, lock_bound_to(base, &h.versions.head, 0, item)) and not put_string(
            h, INTERNAL_DATABASE, join_internal_key(EDIT_RECORD_PREFIX, key, memory), expiry_ms,
            Key(<const char*>&changed, sizeof(changed))):
        return False
    if h.max_effect_kind >= EFFECT_RENEWAL:
        return renew_key(h, 0, key, expiry_ms)
    # An older member has joined since the key was acquired. Waking watchers is better than losing the key.
    return set_expiry(h, 0, key, expiry_ms) and put_change_events(h, NOTIFY_GENERIC, b"expire")
