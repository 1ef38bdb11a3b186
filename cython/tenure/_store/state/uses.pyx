"""The keys' LRU and LFU data. As by default in Redis, a frequency is a logarithmic counter that drops by 1 a minute."""

from libc.stdlib cimport calloc, free
from libc.string cimport memset

from tenure._store.tree.compiled cimport INTERNAL_DATABASE, prefetch, tree_count

cdef enum:
    PROBE_LENGTH = 16           # the probe length: a hash is stored in one of this many consecutive slots
    SLOTS_PER_CACHE_LINE = 8    # slots in a cache line
    PREFETCH_DISTANCE = 8       # how many records ahead `usage_record_reads` prefetches
    INITIAL_CAPACITY = 64
    HOME_SLOT_BITS = 26         # bits 0-25 of a hash choose the first slot to probe, and bits 26-31 the shard
    INITIAL_FREQUENCY = 5       # a new key's LFU counter; above 0, so that the key outlives keys unused for minutes
    LFU_LOG_FACTOR = 10
    MAX_CLOCK_CORRECTION_MS = 86_400_000


# ------------------------------------------------------------------------------------------------------------- stamps

cdef inline uint32_t encode_stamp(const UsageTable* u, int64_t at_ms, uint32_t frequency) noexcept nogil:
    return <uint32_t>(at_ms // 1000) << 8 | frequency if u.by_frequency else <uint32_t>(at_ms // 10)


cdef inline int64_t stamp_idle_ms(const UsageTable* u, uint32_t stamp) noexcept nogil:
    """Return the milliseconds since the time of last use that `stamp` encodes (`UsageEntry.stamp`).

    Stamps wrap around after 194 days or more. A stamp from the near future means that the clock was corrected, and gives 0.
    """
    cdef uint32_t since = encode_stamp(u, u.now_ms + MAX_CLOCK_CORRECTION_MS, MAX_FREQUENCY) - stamp
    return max((<int64_t>(since >> 8) * 1000 if u.by_frequency else <int64_t>since * 10) - MAX_CLOCK_CORRECTION_MS, <int64_t>0)


cdef inline uint32_t decayed_frequency(const UsageTable* u, uint32_t frequency, int64_t idle_ms) noexcept nogil:
    return <uint32_t>max(<int64_t>frequency - (u.now_ms // 60_000 - (u.now_ms - idle_ms) // 60_000), <int64_t>0)


cdef uint32_t incremented_frequency(UsageTable* u, uint32_t frequency, uint32_t count) noexcept nogil:
    """Return the frequency counter after `count` more uses. Each increment takes more uses than the one before."""
    cdef uint32_t step
    while count and frequency < MAX_FREQUENCY:
        step = (frequency - INITIAL_FREQUENCY) * LFU_LOG_FACTOR + 1 if frequency > INITIAL_FREQUENCY else 1
        if count < step:
            return frequency + (next_random(&u.random_state) % step < count)
        count -= step
        frequency += 1
    return frequency


# -------------------------------------------------------------------------------------------------------------- slots

cdef inline UsageEntry* slot_at(const UsageShard* shard, uint32_t hash, uint32_t distance) noexcept nogil:
    return &shard.slots[(hash + distance) & (shard.capacity - 1)]


cdef inline void prefetch_window(const UsageTable* u, uint32_t hash, uint32_t slots) noexcept nogil:
    cdef uint32_t line
    if u.shards[hash >> HOME_SLOT_BITS].count:
        for line in range((slots + SLOTS_PER_CACHE_LINE - 1) // SLOTS_PER_CACHE_LINE):
            prefetch(slot_at(&u.shards[hash >> HOME_SLOT_BITS], hash, line * SLOTS_PER_CACHE_LINE))


cdef inline UsageEntry* find_usage_entry(const UsageTable* u, uint32_t hash) noexcept nogil:
    cdef const UsageShard* shard = &u.shards[hash >> HOME_SLOT_BITS]
    cdef uint32_t i
    if shard.count:
        for i in range(<uint32_t>PROBE_LENGTH):
            if slot_at(shard, hash, i).hash == hash:
                return slot_at(shard, hash, i)
    return NULL


cdef void shard_insert(const UsageTable* u, UsageShard* shard, UsageEntry use) noexcept nogil:
    cdef UsageEntry* stalest = slot_at(shard, use.hash, 0)
    cdef uint32_t i
    for i in range(<uint32_t>PROBE_LENGTH):
        if slot_at(shard, use.hash, i).hash == 0:
            slot_at(shard, use.hash, i)[0] = use
            shard.count += 1
            return
    for i in range(1, <uint32_t>PROBE_LENGTH):
        if stamp_idle_ms(u, slot_at(shard, use.hash, i).stamp) > stamp_idle_ms(u, stalest.stamp):
            stalest = slot_at(shard, use.hash, i)
    stalest[0] = use


cdef bint shard_may_grow(const UsageTable* u, const UsageShard* shard) noexcept nogil:
    """Whether a shard may double its capacity.

    Growth stops at about three slots per existing key, so that hashes of deleted keys cannot pile up.
    """
    cdef uint64_t keys = 0
    cdef uint32_t database
    for database in range(<uint32_t>INTERNAL_DATABASE):
        if u.databases >> database & 1:
            keys += tree_count(u.versions.base, u.versions.head.databases[database].keys)
    return shard.capacity < min(3 * keys // USAGE_SHARDS + INITIAL_CAPACITY, <uint64_t>1 << HOME_SLOT_BITS)


cdef void shard_grow(const UsageTable* u, UsageShard* shard) noexcept nogil:
    """Double a shard's capacity.

    If the allocation fails, the shard keeps its size, and overwrites old entries sooner.
    """
    cdef UsageShard old = shard[0]
    cdef uint32_t capacity = max(2 * old.capacity, <uint32_t>INITIAL_CAPACITY), i
    cdef UsageEntry* slots = <UsageEntry*>calloc(capacity, sizeof(UsageEntry))
    if slots == NULL:
        return
    shard[0] = UsageShard(slots, capacity, 0)
    for i in range(old.capacity):
        if old.slots[i].hash:
            shard_insert(u, shard, old.slots[i])
    free(old.slots)


cdef void store_stamp(UsageTable* u, UsageEntry* slot, uint32_t hash, uint32_t stamp) noexcept nogil:
    """Store a hash's stamp. `slot` is what `find_usage_entry` returned for the hash; if it is null, the hash is inserted."""
    cdef UsageShard* shard = &u.shards[hash >> HOME_SLOT_BITS]
    if slot != NULL:
        slot.stamp = stamp
        return
    if 2 * shard.count >= shard.capacity and shard_may_grow(u, shard):
        shard_grow(u, shard)
    if shard.capacity:
        shard_insert(u, shard, UsageEntry(hash, stamp))


cdef inline int64_t read_usage(const UsageTable* u, const UsageEntry* slot, uint32_t* frequency) noexcept nogil:
    cdef int64_t idle_ms = u.now_ms - u.started_ms if slot == NULL else stamp_idle_ms(u, slot.stamp)
    frequency[0] = 0
    if u.by_frequency:
        frequency[0] = decayed_frequency(
            u, <uint32_t>INITIAL_FREQUENCY if slot == NULL else slot.stamp & MAX_FREQUENCY, idle_ms)
    return idle_ms


# -------------------------------------------------------------------------------------------------------------- table

cdef void usage_release(UsageTable* u) noexcept nogil:
    cdef uint32_t i
    for i in range(<uint32_t>USAGE_SHARDS):
        free(u.shards[i].slots)
    memset(u.shards, 0, sizeof(u.shards))


cdef void usage_configure(UsageTable* u, uint32_t databases, bint by_frequency) noexcept nogil:
    """Sets which databases are tracked, and whether for LFU (`by_frequency`) or LRU. The table is cleared if tracking
    starts or stops, or if `by_frequency` changes.
    """
    if (databases == 0) != (u.databases == 0) or by_frequency != u.by_frequency:
        usage_release(u)
        u.started_ms = u.now_ms = 0
    u.databases = databases
    u.by_frequency = by_frequency


cdef inline void record_accesses(UsageTable* u, uint32_t hash, uint32_t count) noexcept nogil:
    cdef UsageEntry* slot = find_usage_entry(u, hash)
    cdef uint32_t frequency = 0
    if u.by_frequency:
        read_usage(u, slot, &frequency)
        frequency = incremented_frequency(u, frequency, count)
    store_stamp(u, slot, hash, encode_stamp(u, u.now_ms, frequency))


cdef void usage_record_reads(UsageTable* u, const uint64_t* records, size_t count) noexcept nogil:
    cdef size_t i
    for i in range(count):
        if i + PREFETCH_DISTANCE < count:
            prefetch_window(u, <uint32_t>(records[i + PREFETCH_DISTANCE] >> 32), 1)
        if records[i] >> 32:
            record_accesses(u, <uint32_t>(records[i] >> 32), min(<uint32_t>records[i], <uint32_t>MAX_READ_COUNT))


cdef void usage_record_write(UsageTable* u, uint32_t hash, bint is_new) noexcept nogil:
    usage_set_clock(u, max(u.now_ms, <int64_t>u.versions.head.time_ms))
    if is_new:
        store_stamp(u, find_usage_entry(u, hash), hash, encode_stamp(u, u.now_ms, INITIAL_FREQUENCY))
    elif hash != u.written_hash or u.versions.head.version != u.written_version:
        record_accesses(u, hash, 1)
    if u.looked_up_hash == hash:
        u.looked_up_hash = 0
    u.written_hash = hash
    u.written_version = u.versions.head.version


cdef void usage_remove(UsageTable* u, uint32_t hash) noexcept nogil:
    cdef UsageEntry* slot = find_usage_entry(u, hash)
    if u.looked_up_hash == hash:
        u.looked_up_hash = 0
    if slot != NULL:
        slot.hash = 0
        u.shards[hash >> HOME_SLOT_BITS].count -= 1


cdef void usage_set(UsageTable* u, uint32_t hash, int64_t idle_ms, uint32_t frequency) noexcept nogil:
    store_stamp(
        u, find_usage_entry(u, hash), hash,
        encode_stamp(u, u.now_ms - min(idle_ms, 180 * <int64_t>MAX_CLOCK_CORRECTION_MS), frequency))


cdef void usage_prefetch(const UsageTable* u, uint32_t hash, bint whole) noexcept nogil:
    """Prefetches the first slot that a lookup of `hash` probes. With `whole`, prefetches all slots that the hash may
    take, since inserting a new hash reads them all.
    """
    prefetch_window(u, hash, PROBE_LENGTH + 1 if whole else 1)


cdef int64_t usage_idle_ms(const UsageTable* u, uint32_t hash, uint32_t* frequency) noexcept nogil:
    return read_usage(u, find_usage_entry(u, hash), frequency)
