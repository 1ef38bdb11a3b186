"""Reads and writes the group's record of memory settings."""

from libc.stdint cimport UINT64_MAX, uint8_t
from libc.string cimport memcmp, memset

from tenure._core.vec cimport Vec
from tenure._store.tree.compiled cimport (
    NUMBER_BYTES, OWN_DATABASE, Item, Key, Reader, put_number, reader_of, take_number, zero_prefixed_key,
)

cdef enum:
    CLIENTS_DATABASES = (1 << 16) - 1

cdef struct Record:
    uint64_t changed
    uint64_t marked
    uint64_t started[3]
    uint64_t values[3]

cdef Key RECORD_KEY = zero_prefixed_key(b"\0memory")
cdef Key MARKS_KEY = zero_prefixed_key(b"\0caches")

cdef const char* names[8]
names[:] = [
    b"noeviction", b"allkeys-lru", b"allkeys-lfu", b"allkeys-random", b"volatile-lru", b"volatile-lfu", b"volatile-random",
    b"volatile-ttl",
]


cdef const char* policy_name(uint64_t policy) noexcept nogil:
    return names[policy]


cdef bint read_record(const char* base, const Root* root, const MemorySettings* started, Record* record) noexcept nogil:
    """Read the stored changes of the memory settings into `record`.

    A change applies only if this member was started with the same value as the leader that stored it. Changes that do
    not apply are left out. Returns False if there were any such changes.
    """
    cdef const Item* item = key_find(base, root, OWN_DATABASE, RECORD_KEY)
    cdef uint64_t changed, before, value
    cdef uint32_t i
    cdef Reader r
    cdef Key bytes
    memset(record, 0, sizeof(Record))
    if item == NULL or item.type != TYPE_STRING or not started.is_hosted:
        return True
    bytes = value_bytes(base, item)
    r = reader_of(bytes.bytes, bytes.size)
    changed = take_number(&r)
    record.marked = take_number(&r) & CLIENTS_DATABASES
    for i in range(<uint32_t>MEMORY_SETTINGS):
        before = take_number(&r)
        value = take_number(&r)
        if changed >> i & 1 and not r.bad and before == started.values[i] and (i != SETTING_POLICY or value < POLICIES):
            record.changed |= <uint64_t>1 << i
            record.started[i] = before
            record.values[i] = value
    return record.changed == changed


cdef bint write_record(Head* h, const Record* record) noexcept nogil:
    cdef char bytes[8 * NUMBER_BYTES]
    cdef Vec[char] out
    cdef uint32_t i
    if record.changed == 0 and record.marked == 0:
        return drop_key(h, OWN_DATABASE, RECORD_KEY)
    out.borrow(bytes, sizeof(bytes))
    put_number(&out, record.changed)
    put_number(&out, record.marked)
    for i in range(<uint32_t>MEMORY_SETTINGS):
        put_number(&out, record.started[i])
        put_number(&out, record.values[i])
    return not out.failed and put_string(h, OWN_DATABASE, RECORD_KEY, NEVER, Key(out.data, <uint32_t>out.size))


cdef Marks read_marks(const char* base, const Root* root, const MemorySettings* started) noexcept nogil:
    cdef const Item* item = key_find(base, root, OWN_DATABASE, MARKS_KEY)
    if item == NULL or item.type != TYPE_STRING or not started.is_hosted or value_bytes(base, item).size < 4:
        return Marks(0, 0)
    cdef const uint8_t* bytes = <const uint8_t*>value_bytes(base, item).bytes
    return Marks(bytes[0] | bytes[1] << 8, bytes[2] | bytes[3] << 8)


cdef bint write_marks(Head* h, Marks before, Marks marks) noexcept nogil:
    cdef uint8_t bytes[4]
    bytes[:] = [marks.evictable & 255, marks.evictable >> 8, marks.never & 255, marks.never >> 8]
    return memcmp(&before, &marks, sizeof(Marks)) == 0 or put_string(h, OWN_DATABASE, MARKS_KEY, NEVER, Key(<char*>bytes, 4))


cdef bint memory_settings_in(
        const char* base, const Root* root, const MemorySettings* started, MemorySettings* current) noexcept nogil:
    cdef Record record
    cdef bint is_current = read_record(base, root, started, &record)
    cdef uint32_t i
    current[0] = started[0]
    current.marks = read_marks(base, root, started)
    for i in range(<uint32_t>MEMORY_SETTINGS):
        if record.changed >> i & 1:
            current.values[i] = record.values[i]
    current.values[<int>SETTING_DATABASES] = (current.values[<int>SETTING_DATABASES] | record.marked) & CLIENTS_DATABASES
    return is_current


cdef uint32_t allowed_databases(const MemorySettings* settings) noexcept nogil:
    """Return a bit for each database that the settings allow to be evicted.

    Under an eviction policy, a `chosen` of 0 means all databases. So the protected databases are removed last: removing
    them first could make `chosen` 0.
    """
    cdef uint32_t chosen = <uint32_t>settings.values[<int>SETTING_DATABASES]
    if chosen == 0 and settings.values[<int>SETTING_POLICY] != NO_EVICTION:
        chosen = CLIENTS_DATABASES
    return (chosen | settings.marks.evictable) & ~settings.marks.never


cdef uint32_t listed_databases(const MemorySettings* settings) noexcept nogil:
    cdef uint32_t allowed = allowed_databases(settings)
    return 0 if allowed == CLIENTS_DATABASES and settings.values[<int>SETTING_DATABASES] == 0 else allowed


cdef Eviction eviction_of(const MemorySettings* settings) noexcept nogil:
    cdef Policy policy = <Policy>settings.values[<int>SETTING_POLICY]
    cdef uint32_t allowed = allowed_databases(settings)
    if policy != NO_EVICTION:
        return Eviction(policy, allowed)
    if settings.values[<int>SETTING_LIMIT] == UINT64_MAX or allowed <= 1:
        return Eviction(NO_EVICTION, 0)
    return Eviction(ALL_KEYS_LRU, allowed & ~<uint32_t>1)       # without a configured policy, database 0 is never evicted


cdef bint change_memory_setting(Head* h, const MemorySettings* started, MemorySetting which, uint64_t value) noexcept nogil:
    cdef Record record, before
    cdef bint is_current = read_record(h.versions.base, &h.versions.head, started, &record)
    cdef uint32_t i = <uint32_t>which
    cdef Marks marks = read_marks(h.versions.base, &h.versions.head, started)
    before = record
    record.changed &= ~(<uint64_t>1 << i)
    record.started[i] = record.values[i] = 0
    if value != started.values[i]:
        record.changed |= <uint64_t>1 << i
        record.started[i] = started.values[i]
        record.values[i] = value
    if which == SETTING_DATABASES:
        record.marked = 0
        if not write_marks(h, marks, Marks(0, marks.never)):
            return False
    return (is_current and memcmp(&record, &before, sizeof(Record)) == 0) or write_record(h, &record)


cdef bint drop_earlier_mark(Head* h, const MemorySettings* started, uint32_t bit) noexcept nogil:
    """Clear a database's "evictable" mark in `Record.marked`, where release 01a181e4 stored such marks.

    A leader that runs that release then stops evicting from the database. But the only remaining mark is not cleared:
    without any mark, the eviction policy would apply to all databases.
    """
    cdef Record record
    read_record(h.versions.base, &h.versions.head, started, &record)
    if not record.marked & bit or record.marked == bit:
        return True
    record.marked ^= bit
    return write_record(h, &record)


cdef bint mark_database(Head* h, const MemorySettings* started, uint32_t database, CacheMark mark) noexcept nogil:
    cdef Marks marks = read_marks(h.versions.base, &h.versions.head, started)
    cdef uint32_t bit = <uint32_t>1 << database
    if not started.is_hosted:
        return True
    if mark == MARK_PROTECTED:
        return write_marks(h, marks, Marks(marks.evictable, marks.never | bit)) and drop_earlier_mark(h, started, bit)
    return write_marks(h, marks, Marks(marks.evictable | bit, marks.never & ~bit if mark == MARK_EVICTABLE else marks.never))


cdef bint drop_outdated_changes(Head* h, const MemorySettings* started) noexcept nogil:
    """Delete the stored changes of settings that do not apply, because this member was started with other values.

    Otherwise a forgotten change would apply again if the members were restarted with their earlier setting.
    """
    cdef Record record
    return read_record(h.versions.base, &h.versions.head, started, &record) or write_record(h, &record)
