# How recently, or how often, each key of the evictable databases was used: the data for LRU and LFU eviction.
#
# This table is not part of the replicated state. Each member keeps its own, so that a new leader knows which keys are hot.
# The table learns of writes as they are applied, and of reads from read logs (`read_log.pxd`). Only the store's writer
# uses the table.
#
# Keys are identified by a 32-bit hash. A hash is stored within a few slots of its *home* slot. If all of them are taken, it
# replaces the least recently used hash. So the hashes of flushed keys need no removal. A key that is not in the table
# counts as last used when tracking started. The table has shards that grow one at a time, which keeps each pause short.

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._store.tree.compiled cimport Versions

cdef enum:
    USAGE_SHARDS = 64
    MAX_FREQUENCY = 255

cdef struct UsageEntry:
    uint32_t hash               # 0 if the slot is free
    # Under LRU, all 32 bits hold the time of the last use, in units of 10 ms. Under LFU (`UsageTable.by_frequency`), bits
    # 8-31 hold that time in seconds, and bits 0-7 the logarithmic frequency counter.
    uint32_t stamp

cdef struct UsageShard:
    UsageEntry* slots
    uint32_t capacity           # a power of two, or 0
    uint32_t count

cdef struct UsageTable:
    uint32_t databases          # a bit for each database that is tracked
    bint by_frequency
    const Versions* versions    # the store's states; the number of keys in the newest one limits this table's growth
    int64_t now_ms              # the group's time
    int64_t started_ms          # when tracking began; 0 until the next `usage_set_clock`
    uint64_t random_state
    uint32_t written_hash       # the hash of the key that was written last
    # the version of the last write; consecutive changes to that key within this version count as one use
    uint64_t written_version
    uint32_t looked_up_hash     # the hash of the key that a write command has looked up but not yet changed; 0 if none
    UsageShard shards[USAGE_SHARDS]


cdef inline uint64_t next_random(uint64_t* state) noexcept nogil:
    """Return a pseudo-random number: the upper bits of a linear congruential generator, whose lower bits are weak."""
    state[0] = state[0] * 6_364_136_223_846_793_005ULL + 1_442_695_040_888_963_407ULL
    return state[0] >> 24


cdef inline void usage_set_clock(UsageTable* u, int64_t now_ms) noexcept nogil:
    u.now_ms = now_ms
    if u.started_ms == 0 or u.started_ms > now_ms:
        u.started_ms = now_ms


cdef inline void usage_record_lookup(UsageTable* u, ReadLog* reads, uint32_t hash) noexcept nogil:
    """Note that a write command looked up the key with this hash, so that a lookup plus a write counts as one use.

    The next call adds the lookup to `reads`, unless the key is written before then. A `hash` of 0 only adds the
    previous lookup.
    """
    if u.looked_up_hash:
        read_log_add(reads, u.looked_up_hash, 1)
    u.looked_up_hash = hash


# Counts the reads in `records` (read_log.pxd) as uses. Records need no validation: any 64-bit value is safe.
cdef void usage_record_reads(UsageTable* u, const uint64_t* records, size_t count) noexcept nogil
cdef void usage_set(UsageTable* u, uint32_t hash, int64_t idle_ms, uint32_t frequency) noexcept nogil

# Returns the time since a key's last use. `frequency` receives Redis's logarithmic counter, or 0 without `by_frequency`.
cdef int64_t usage_idle_ms(const UsageTable* u, uint32_t hash, uint32_t* frequency) noexcept nogil
