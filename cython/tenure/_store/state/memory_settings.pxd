"""The memory limit, the eviction policy and the evictable databases: as a member was started, and as the group changed them.

A change is stored with the value that the leader was started with, and holds only for members that were started with that
value. So it survives restarts and new leaders, and an operator who starts the members with another value still gets it.

    state      of the group's own database: key: a zero byte and "memory"; its value: numbers (codec.pxd): a bit for each
               setting that was changed, the marked databases, then for each setting its value at the start and its new one

Only release 01a181e4 added marks to that record, and they count as chosen databases, so they confine a policy. Its leaders
rewrite the record with the fields that they know. So what caches say of their databases has a key of its own:

    state      key: a zero byte and "caches"; its value: 16 bits for the marked databases, 16 for the protected; low byte first
"""

from libc.stdint cimport uint32_t, uint64_t

from tenure._store.state.effects cimport Head
from tenure._store.tree.node cimport Root

cdef enum Policy:
    # These numbers are stored, and `EVICTION_POLICIES` in config.py has their order.
    NO_EVICTION = 0
    ALL_KEYS_LRU, ALL_KEYS_LFU, ALL_KEYS_RANDOM, VOLATILE_LRU, VOLATILE_LFU, VOLATILE_RANDOM, VOLATILE_TTL, POLICIES

cdef enum MemorySetting:
    SETTING_LIMIT = 0           # bytes; UINT64_MAX: none
    SETTING_POLICY = 1
    SETTING_DATABASES = 2       # a bit for each chosen database; 0: none was chosen
    MEMORY_SETTINGS = 3

cdef enum CacheMark:
    MARK_BY_DEFAULT = 0         # evictable, unless it is protected
    MARK_EVICTABLE = 1          # ends a protection
    MARK_PROTECTED = 2

cdef struct Marks:
    uint32_t evictable          # a bit for each database that may be evicted besides the chosen ones
    uint32_t never              # ... that is protected, whatever else is said

cdef struct MemorySettings:
    uint64_t values[3]          # by MemorySetting
    Marks marks
    bint is_hosted              # a host has set them. Any other store ignores the group's changes, and evicts nothing.

cdef struct Eviction:
    # What follows from the settings.
    Policy policy
    uint32_t databases          # a bit for each database whose keys may be evicted


cdef const char* policy_name(uint64_t policy) noexcept nogil
# The settings in force in a state. Any thread. Returns False if the state has changes that do not hold for this member.
cdef bint memory_settings_in(
    const char* base, const Root* root, const MemorySettings* started, MemorySettings* current) noexcept nogil
cdef Eviction eviction_of(const MemorySettings* settings) noexcept nogil
# The list that clients are shown. It is empty if a policy applies to all databases.
cdef uint32_t listed_databases(const MemorySettings* settings) noexcept nogil

# As effects. False: there is no room.
cdef bint change_memory_setting(Head* h, const MemorySettings* started, MemorySetting which, uint64_t value) noexcept nogil
cdef bint mark_database(Head* h, const MemorySettings* started, uint32_t database, CacheMark mark) noexcept nogil
cdef bint drop_outdated_changes(Head* h, const MemorySettings* started) noexcept nogil
