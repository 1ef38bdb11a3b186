"""The keys' LRU and LFU data. As by default in Redis, a frequency is a logarithmic counter that drops by 1 a minute."""

from libc.stdlib cimport calloc, free
from libc.string cimport memset

from tenure._store.tree.compiled cimport OWN_DATABASE, fetch, tree_count

cdef enum:
    WINDOW = 16                 # the probe length: a hash is stored in one of this many consecutive slots
    LINE_SLOTS = 8              # slots in a cache line
    FETCHED_AHEAD = 8           # how many records ahead `uses_read` prefetches
    FIRST_CAPACITY = 64
    HOME_BITS = 26              # bits 0-25 of a hash choose the first slot to probe, and bits 26-31 the shard
    FIRST_FREQUENCY = 5         # a new key's LFU counter; above 0, so that the key outlives keys unused for minutes
    LOG_FACTOR = 10
    MAX_CORRECTION_MS = 86_400_000


# ------------------------------------------------------------------------------------------------------------- stamps

cdef inline uint32_t stamp_of(const Uses* u, int64_t at_ms, uint32_t frequency) noexcept nogil:
    return <uint32_t>(at_ms // 1000) << 8 | frequency if u.by_frequency else <uint32_t>(at_ms // 10)


cdef inline int64_t idle_ms_of(const Uses* u, uint32_t stamp) noexcept nogil:
    """Return the milliseconds since the time of last use that `stamp` encodes (`Use.stamp`).

    Stamps wrap around after 194 days or more. A stamp from the near future means that the clock was corrected, and gives 0.
    """
    cdef uint32_t since = stamp_of(u, u.now_ms + MAX_CORRECTION_MS, MAX_FREQUENCY) - stamp
    return max((<int64_t>(since >> 8) * 1000 if u.by_frequency else <int64_t>since * 10) - MAX_CORRECTION_MS, <int64_t>0)


cdef inline uint32_t decayed(const Uses* u, uint32_t frequency, int64_t idle_ms) noexcept nogil:
    return <uint32_t>max(<int64_t>frequency - (u.now_ms // 60_000 - (u.now_ms - idle_ms) // 60_000), <int64_t>0)


cdef uint32_t raised(Uses* u, uint32_t frequency, uint32_t count) noexcept nogil:
    """Return the frequency counter after `count` more uses. Each increment takes more uses than the one before."""
    cdef uint32_t step
    while count and frequency < MAX_FREQUENCY:
        step = (frequency - FIRST_FREQUENCY) * LOG_FACTOR + 1 if frequency > FIRST_FREQUENCY else 1
        if count < step:
            return frequency + (next_random(&u.random) % step < count)
        count -= step
        frequency += 1
    return frequency


# -------------------------------------------------------------------------------------------------------------- slots

cdef inline Use* slot_at(const UseShard* shard, uint32_t hash, uint32_t distance) noexcept nogil:
    return &shard.slots[(hash + distance) & (shard.capacity - 1)]


cdef inline void fetch_window(const Uses* u, uint32_t hash, uint32_t slots) noexcept nogil:
    cdef uint32_t line
    if u.shards[hash >> HOME_BITS].count:
        for line in range((slots + LINE_SLOTS - 1) // LINE_SLOTS):
            fetch(slot_at(&u.shards[hash >> HOME_BITS], hash, line * LINE_SLOTS))


cdef inline Use* find_use(const Uses* u, uint32_t hash) noexcept nogil:
    cdef const UseShard* shard = &u.shards[hash >> HOME_BITS]
    cdef uint32_t i
    if shard.count:
        for i in range(<uint32_t>WINDOW):
            if slot_at(shard, hash, i).hash == hash:
                return slot_at(shard, hash, i)
    return NULL


cdef void insert(const Uses* u, UseShard* shard, Use use) noexcept nogil:
    cdef Use* stalest = slot_at(shard, use.hash, 0)
    cdef uint32_t i
    for i in range(<uint32_t>WINDOW):
        if slot_at(shard, use.hash, i).hash == 0:
            slot_at(shard, use.hash, i)[0] = use
            shard.count += 1
            return
    for i in range(1, <uint32_t>WINDOW):
        if idle_ms_of(u, slot_at(shard, use.hash, i).stamp) > idle_ms_of(u, stalest.stamp):
            stalest = slot_at(shard, use.hash, i)
    stalest[0] = use


cdef bint may_grow(const Uses* u, const UseShard* shard) noexcept nogil:
    """Whether a shard may double its capacity.

    Growth stops at about three slots per existing key, so that hashes of deleted keys cannot pile up.
    """
    cdef uint64_t keys = 0
    cdef uint32_t database
    for database in range(<uint32_t>OWN_DATABASE):
        if u.databases >> database & 1:
            keys += tree_count(u.versions.base, u.versions.head.databases[database].keys)
    return shard.capacity < min(3 * keys // USE_SHARDS + FIRST_CAPACITY, <uint64_t>1 << HOME_BITS)


cdef void grow(const Uses* u, UseShard* shard) noexcept nogil:
    """Double a shard's capacity.

    If the allocation fails, the shard keeps its size, and overwrites old entries sooner.
    """
    cdef UseShard old = shard[0]
    cdef uint32_t capacity = max(2 * old.capacity, <uint32_t>FIRST_CAPACITY), i
    cdef Use* slots = <Use*>calloc(capacity, sizeof(Use))
    if slots == NULL:
        return
    shard[0] = UseShard(slots, capacity, 0)
    for i in range(old.capacity):
        if old.slots[i].hash:
            insert(u, shard, old.slots[i])
    free(old.slots)


cdef void put(Uses* u, Use* slot, uint32_t hash, uint32_t stamp) noexcept nogil:
    """Store a hash's stamp. `slot` is what `find_use` returned for the hash; if it is null, the hash is inserted."""
    cdef UseShard* shard = &u.shards[hash >> HOME_BITS]
    if slot != NULL:
        slot.stamp = stamp
        return
    if 2 * shard.count >= shard.capacity and may_grow(u, shard):
        grow(u, shard)
    if shard.capacity:
        insert(u, shard, Use(hash, stamp))


cdef inline int64_t look(const Uses* u, const Use* slot, uint32_t* frequency) noexcept nogil:
    cdef int64_t idle_ms = u.now_ms - u.begun_ms if slot == NULL else idle_ms_of(u, slot.stamp)
    frequency[0] = 0
    if u.by_frequency:
        frequency[0] = decayed(u, <uint32_t>FIRST_FREQUENCY if slot == NULL else slot.stamp & MAX_FREQUENCY, idle_ms)
    return idle_ms


# -------------------------------------------------------------------------------------------------------------- table

cdef void uses_release(Uses* u) noexcept nogil:
    cdef uint32_t i
    for i in range(<uint32_t>USE_SHARDS):
        free(u.shards[i].slots)
    memset(u.shards, 0, sizeof(u.shards))


cdef void uses_track(Uses* u, uint32_t databases, bint by_frequency) noexcept nogil:
    """Sets which databases are tracked, and whether for LFU (`by_frequency`) or LRU. The table is cleared if tracking
    starts or stops, or if `by_frequency` changes.
    """
    if (databases == 0) != (u.databases == 0) or by_frequency != u.by_frequency:
        uses_release(u)
        u.begun_ms = u.now_ms = 0
    u.databases = databases
    u.by_frequency = by_frequency


cdef inline void count_uses(Uses* u, uint32_t hash, uint32_t count) noexcept nogil:
    cdef Use* slot = find_use(u, hash)
    cdef uint32_t frequency = 0
    if u.by_frequency:
        look(u, slot, &frequency)
        frequency = raised(u, frequency, count)
    put(u, slot, hash, stamp_of(u, u.now_ms, frequency))


cdef void uses_read(Uses* u, const uint64_t* records, size_t count) noexcept nogil:
    cdef size_t i
    for i in range(count):
        if i + FETCHED_AHEAD < count:
            fetch_window(u, <uint32_t>(records[i + FETCHED_AHEAD] >> 32), 1)
        if records[i] >> 32:
            count_uses(u, <uint32_t>(records[i] >> 32), min(<uint32_t>records[i], <uint32_t>MAX_READS))


cdef void uses_written(Uses* u, uint32_t hash, bint is_new) noexcept nogil:
    uses_set_clock(u, max(u.now_ms, <int64_t>u.versions.head.time_ms))
    if is_new:
        put(u, find_use(u, hash), hash, stamp_of(u, u.now_ms, FIRST_FREQUENCY))
    elif hash != u.written or u.versions.head.version != u.written_version:
        count_uses(u, hash, 1)
    if u.looked_up == hash:
        u.looked_up = 0
    u.written = hash
    u.written_version = u.versions.head.version


cdef void uses_forget(Uses* u, uint32_t hash) noexcept nogil:
    cdef Use* slot = find_use(u, hash)
    if u.looked_up == hash:
        u.looked_up = 0
    if slot != NULL:
        slot.hash = 0
        u.shards[hash >> HOME_BITS].count -= 1


cdef void uses_set(Uses* u, uint32_t hash, int64_t idle_ms, uint32_t frequency) noexcept nogil:
    put(u, find_use(u, hash), hash, stamp_of(u, u.now_ms - min(idle_ms, 180 * <int64_t>MAX_CORRECTION_MS), frequency))


cdef void uses_prefetch(const Uses* u, uint32_t hash, bint whole) noexcept nogil:
    """Prefetches the first slot that a lookup of `hash` probes. With `whole`, prefetches all slots that the hash may
    take, since inserting a new hash reads them all.
    """
    fetch_window(u, hash, WINDOW + 1 if whole else 1)


cdef int64_t uses_idle_ms(const Uses* u, uint32_t hash, uint32_t* frequency) noexcept nogil:
    return look(u, find_use(u, hash), frequency)
