"""Reads and writes the group's record of memory settings."""

from libc.stdint cimport UINT64_MAX, uint8_t
from libc.string cimport memcmp, memset

from tenure._core.vec cimport Vec
from tenure._store.tree.compiled cimport (
    INTERNAL_DATABASE, MAX_VARINT_BYTES, Item, Key, Reader, decode_varint, make_reader, put_varint, zero_prefixed_key,
)

cdef enum:
    CLIENT_DATABASES_MASK = (1 << 16) - 1

cdef struct SettingsRecord:
    uint64_t changed_mask
    uint64_t marked
    uint64_t startup_values[3]
    uint64_t values[3]

cdef Key MEMORY_SETTINGS_KEY = zero_prefixed_key(b"\0memory")
cdef Key CACHE_MARKS_KEY = zero_prefixed_key(b"\0caches")

cdef const char* names[8]
names[:] = [
    b"noeviction", b"allkeys-lru", b"allkeys-lfu", b"allkeys-random", b"volatile-lru", b"volatile-lfu", b"volatile-random",
    b"volatile-ttl",
]


cdef const char* policy_name(uint64_t policy) noexcept nogil:
    return names[policy]


cdef bint read_settings_record(
        const char* base, const Root* root, const MemorySettings* started, SettingsRecord* record
) noexcept nogil:
    """Read the stored changes of the memory settings into `record`.

    A change applies only if this member was started with the same value as the leader that stored it. Changes that do
    not apply are left out. Returns False if there were any such changes.
    """
    cdef const Item* item = key_find(base, root, INTERNAL_DATABASE, MEMORY_SETTINGS_KEY)
    cdef uint64_t changed, before, value
    cdef uint32_t i
    cdef Reader r
    cdef Key bytes
    memset(record, 0, sizeof(SettingsRecord))
    if item == NULL or item.type != TYPE_STRING or not started.is_hosted:
        return True
    bytes = value_bytes(base, item)
    r = make_reader(bytes.bytes, bytes.size)
    changed = decode_varint(&r)
    record.marked = decode_varint(&r) & CLIENT_DATABASES_MASK
    for i in range(<uint32_t>MEMORY_SETTING_COUNT):
        before = decode_varint(&r)
        value = decode_varint(&r)
        if changed >> i & 1 and not r.failed and before == started.values[i] and (i != SETTING_POLICY or value < POLICY_COUNT):
            record.changed_mask |= <uint64_t>1 << i
            record.startup_values[i] = before
            record.values[i] = value
    return record.changed_mask == changed


cdef bint write_settings_record(Head* h, const SettingsRecord* record) noexcept nogil:
    cdef char bytes[8 * MAX_VARINT_BYTES]
    cdef Vec[char] out
    cdef uint32_t i
    if record.changed_mask == 0 and record.marked == 0:
        return drop_key(h, INTERNAL_DATABASE, MEMORY_SETTINGS_KEY)
    out.borrow(bytes, sizeof(bytes))
    put_varint(&out, record.changed_mask)
    put_varint(&out, record.marked)
    for i in range(<uint32_t>MEMORY_SETTING_COUNT):
        put_varint(&out, record.startup_values[i])
        put_varint(&out, record.values[i])
    return not out.failed and put_string(h, INTERNAL_DATABASE, MEMORY_SETTINGS_KEY, NEVER, Key(out.data, <uint32_t>out.size))


cdef inline uint32_t read_database_mask(Key value, uint32_t position) noexcept nogil:
    cdef const uint8_t* bytes = <const uint8_t*>value.bytes
    return bytes[2 * position] | bytes[2 * position + 1] << 8 if 2 * position + 2 <= value.size else 0


cdef CacheMarks read_cache_marks(const char* base, const Root* root) noexcept nogil:
    cdef const Item* item = key_find(base, root, INTERNAL_DATABASE, CACHE_MARKS_KEY)
    if item == NULL or item.type != TYPE_STRING:
        return CacheMarks(0, 0, 0, 0, 0)
    cdef Key value = value_bytes(base, item)
    return CacheMarks(
        read_database_mask(value, 0), read_database_mask(value, 1), read_database_mask(value, 2), read_database_mask(value, 3),
        read_database_mask(value, 4))


cdef bint write_cache_marks(Head* h, CacheMarks before, CacheMarks marks) noexcept nogil:
    cdef uint8_t bytes[10]
    bytes[:] = [
        marks.evictable_databases & 255, marks.evictable_databases >> 8,
        marks.protected_databases & 255, marks.protected_databases >> 8,
        marks.entry_databases & 255, marks.entry_databases >> 8,
        marks.whole_databases & 255, marks.whole_databases >> 8,
        marks.result_databases & 255, marks.result_databases >> 8]
    return (
        memcmp(&before, &marks, sizeof(CacheMarks)) == 0
        or put_string(h, INTERNAL_DATABASE, CACHE_MARKS_KEY, NEVER, Key(<char*>bytes, sizeof(bytes))))


cdef bint load_memory_settings(
        const char* base, const Root* root, const MemorySettings* started, MemorySettings* current) noexcept nogil:
    cdef SettingsRecord record
    cdef bint is_current = read_settings_record(base, root, started, &record)
    cdef uint32_t i
    current[0] = started[0]
    current.marks = read_cache_marks(base, root)
    for i in range(<uint32_t>MEMORY_SETTING_COUNT):
        if record.changed_mask >> i & 1:
            current.values[i] = record.values[i]
    if current.values[<int>SETTING_LIMIT] == UINT64_MAX and started.default_limit.safe_bytes:
        current.values[<int>SETTING_LIMIT] = default_limit_in(base, root, &started.default_limit)
    current.values[<int>SETTING_DATABASES] &= CLIENT_DATABASES_MASK
    current.legacy_marks = <uint32_t>record.marked
    return is_current


cdef uint32_t chosen_databases_mask(const MemorySettings* settings) noexcept nogil:
    """Return a bit for each database that the operator made evictable. A policy that nothing confines applies to all."""
    cdef uint32_t chosen = <uint32_t>settings.values[<int>SETTING_DATABASES]
    if chosen == 0 and settings.legacy_marks == 0 and settings.values[<int>SETTING_POLICY] != NO_EVICTION:
        return CLIENT_DATABASES_MASK
    return chosen


cdef inline uint32_t entry_marks_mask(const MemorySettings* settings) noexcept nogil:
    """Return a bit for each database with a mark that covers all cache entries."""
    return settings.legacy_marks | settings.marks.evictable_databases | settings.marks.entry_databases


cdef uint32_t evictable_databases_mask(const MemorySettings* settings) noexcept nogil:
    """Return a bit for each database in which the settings allow some keys to be evicted."""
    cdef uint32_t marked = entry_marks_mask(settings) | settings.marks.result_databases
    return (chosen_databases_mask(settings) | marked) & ~settings.marks.protected_databases


cdef uint32_t listed_databases(const MemorySettings* settings) noexcept nogil:
    return <uint32_t>settings.values[<int>SETTING_DATABASES] | settings.marks.whole_databases


cdef EvictionConfig effective_eviction(const MemorySettings* settings) noexcept nogil:
    cdef EvictionPolicy policy = <EvictionPolicy>settings.values[<int>SETTING_POLICY]
    cdef uint32_t allowed = evictable_databases_mask(settings)
    if policy == NO_EVICTION:
        allowed &= ~<uint32_t>1     # without a configured policy, database 0 is never evicted
        if settings.values[<int>SETTING_LIMIT] == UINT64_MAX or allowed == 0:
            return EvictionConfig(NO_EVICTION, 0, 0, 0)
        policy = ALL_KEYS_LRU
    cdef uint32_t entries_only = allowed & ~(chosen_databases_mask(settings) | settings.marks.whole_databases)
    return EvictionConfig(policy, allowed, entries_only, entries_only & ~entry_marks_mask(settings))


cdef bint change_memory_setting(Head* h, const MemorySettings* started, MemorySetting which, uint64_t value) noexcept nogil:
    cdef SettingsRecord record, before
    cdef bint is_current = read_settings_record(h.versions.base, &h.versions.head, started, &record)
    cdef uint32_t i = <uint32_t>which
    cdef CacheMarks marks = read_cache_marks(h.versions.base, &h.versions.head), kept = marks
    before = record
    record.changed_mask &= ~(<uint64_t>1 << i)
    record.startup_values[i] = record.values[i] = 0
    if value != started.values[i]:
        record.changed_mask |= <uint64_t>1 << i
        record.startup_values[i] = started.values[i]
        record.values[i] = value
    if which == SETTING_DATABASES:
        kept.evictable_databases &= ~marks.whole_databases
        kept.whole_databases = 0
        if not write_cache_marks(h, marks, kept):
            return False
    return (is_current and memcmp(&record, &before, sizeof(SettingsRecord)) == 0) or write_settings_record(h, &record)


cdef bint clear_legacy_mark(Head* h, const MemorySettings* started, uint32_t bit) noexcept nogil:
    """Clear a database's "evictable" mark in `SettingsRecord.marked`, where release 01a181e4 stored such marks.

    A leader that runs that release then stops evicting from the database. But the only remaining mark is not cleared:
    without any mark, the eviction policy would apply to all databases.
    """
    cdef SettingsRecord record
    read_settings_record(h.versions.base, &h.versions.head, started, &record)
    if not record.marked & bit or record.marked == bit:
        return True
    record.marked ^= bit
    return write_settings_record(h, &record)


cdef bint mark_database(Head* h, const MemorySettings* started, uint32_t database, CacheMark mark) noexcept nogil:
    cdef CacheMarks before = read_cache_marks(h.versions.base, &h.versions.head), marks = before
    cdef uint32_t bit = <uint32_t>1 << database
    if mark == MARK_PROTECTED:
        marks.protected_databases |= bit
        marks.whole_databases &= ~bit
        return write_cache_marks(h, before, marks) and clear_legacy_mark(h, started, bit)
    if mark == MARK_BY_DEFAULT or mark == MARK_WHOLE:
        marks.evictable_databases |= bit
    elif mark == MARK_RESULTS_BY_DEFAULT:
        marks.result_databases |= bit
    else:
        marks.entry_databases |= bit
    if mark == MARK_WHOLE:
        marks.whole_databases |= bit
    elif mark == MARK_ENTRIES and marks.protected_databases & bit:
        marks.evictable_databases &= ~bit   # or lifting the protection would expose all keys to an older leader
    if mark == MARK_ENTRIES or mark == MARK_WHOLE:
        marks.protected_databases &= ~bit
    return write_cache_marks(h, before, marks)


cdef bint drop_outdated_settings(Head* h, const MemorySettings* started) noexcept nogil:
    """Delete the stored changes of settings that do not apply, because this member was started with other values.

    Otherwise a forgotten change would apply again if the members were restarted with their earlier setting.
    """
    cdef SettingsRecord record
    return read_settings_record(h.versions.base, &h.versions.head, started, &record) or write_settings_record(h, &record)
