# The memory limit, the eviction policy and the evictable databases: start-up values, and replicated changes.
#
# A change is stored with the value that the leader was started with, and applies only to members that were started with that
# value. So a change survives restarts and new leaders, but an operator can override it by starting with another value.
#
#     state      of the group's own database: key: a zero byte and "memory"; its value: numbers (tree/codec.pxd): a bit for
#                each changed setting, the marked databases, then for each setting its value at the start and its new one
#
# A cache *marks* its database as evictable, or protects it. Only release 01a181e4 stored marks in the record above. Those
# marks count as chosen databases, so they confine a policy to the marked databases. Leaders of that release rewrite the
# record with only the fields that they know. So marks and protections have a key of their own:
#
#     state      key: a zero byte and "caches"; value: the fields of `CacheMarks`, 16 bits each, low byte first
#
# A mark covers only the database's cache entries (cache_entries.pxd, cache_prefixes.pxd), unless it is explicitly for the whole
# database. A new list of evictable databases ends only the marks for whole databases, since running caches never repeat theirs.
#
# The mark of `store.cached` covers only the entries that begin with "tenure:", since the others may be the application's own.
#
# The *chosen* databases are those that the setting SETTING_DATABASES names for eviction. A *protected* database is never
# evicted.

from libc.stdint cimport uint32_t, uint64_t

from tenure._store.tree.compiled cimport Root

cdef enum EvictionPolicy:
    # These numbers are stored, and `EVICTION_POLICIES` in config.py lists the policies in the same order.
    NO_EVICTION = 0
    ALL_KEYS_LRU, ALL_KEYS_LFU, ALL_KEYS_RANDOM, VOLATILE_LRU, VOLATILE_LFU, VOLATILE_RANDOM, VOLATILE_TTL, POLICY_COUNT

cdef enum MemorySetting:
    SETTING_LIMIT = 0           # the memory limit in bytes; UINT64_MAX if none
    SETTING_POLICY = 1
    SETTING_DATABASES = 2       # a bit for each database that the operator chose for eviction; 0 if none was chosen
    MEMORY_SETTING_COUNT = 3

cdef enum CacheMark:
    MARK_BY_DEFAULT = 0         # mark the database's cache entries as evictable; a protected database stays protected
    MARK_ENTRIES_BY_DEFAULT = 1  # the same, in a field that leaders before release c2fd04af ignore
    MARK_ENTRIES = 2            # like MARK_ENTRIES_BY_DEFAULT, and remove any protection
    MARK_WHOLE = 3              # mark all keys of the database as evictable, and remove any protection
    MARK_PROTECTED = 4
    MARK_RESULTS_BY_DEFAULT = 5  # like MARK_ENTRIES_BY_DEFAULT, but only for the results of `store.cached`

cdef struct CacheMarks:
    # Each field has a bit for each database.
    uint32_t evictable_databases  # marked in the way that older leaders know too; adds to SETTING_DATABASES
    uint32_t protected_databases  # no other setting can make these evictable
    uint32_t entry_databases    # marked in the way that older leaders ignore
    uint32_t whole_databases    # the mark covers all keys
    uint32_t result_databases   # marked for the results of `store.cached`

cdef struct MemorySettings:
    uint64_t values[3]          # the settings' values, indexed by MemorySetting
    # The memory limit that applies if the setting has none. It follows from the member's memory, so it may differ
    # among members and between starts. That is why it is no start-up value: it would discard the stored changes.
    DefaultLimit default_limit
    CacheMarks marks
    uint32_t legacy_marks       # a bit for each database that release 01a181e4 marked
    # Whether a host has set these settings. A store without a host ignores stored setting changes, but not the marks.
    bint is_hosted

cdef struct EvictionConfig:
    # The policy and the databases that are in effect, derived from the settings.
    EvictionPolicy policy
    uint32_t databases          # a bit for each database whose keys may be evicted
    uint32_t entries_only       # a bit for each of those in which only cache entries may be evicted
    uint32_t results_only       # a bit for each of those, in turn, in which the entries must begin with "tenure:"


cdef const char* policy_name(uint64_t policy) noexcept nogil
# Sets `current` to the settings in effect in a state. Thread-safe. Returns False if the state has changes that do
# not apply to this member, because the member was started with other values.
cdef bint load_memory_settings(
    const char* base, const Root* root, const MemorySettings* started, MemorySettings* current) noexcept nogil
cdef EvictionConfig effective_eviction(const MemorySettings* settings) noexcept nogil
# Returns a bit for each database that is listed in SETTING_DATABASES, or has a mark for all its keys. Protected ones are
# included, since writing back an empty list would make a policy apply to all databases.
cdef uint32_t listed_databases(const MemorySettings* settings) noexcept nogil

# These change the stored settings through effects (effects.pxd), and return False if an effect fails.
cdef bint change_memory_setting(Head* h, const MemorySettings* started, MemorySetting which, uint64_t value) noexcept nogil
cdef bint mark_database(Head* h, const MemorySettings* started, uint32_t database, CacheMark mark) noexcept nogil
cdef bint drop_outdated_settings(Head* h, const MemorySettings* started) noexcept nogil
