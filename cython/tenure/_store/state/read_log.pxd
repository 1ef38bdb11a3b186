# A read log: which keys the threads of one process have read since the member's loop last emptied it.
#
# The log is a small hash set of 64-bit *records*: the hash of a key in the upper half, and a count of reads in the lower.
# Readers never wait and use no atomic read-modify-write. So a race or a crowded bucket may lose a record or count it twice,
# which only makes eviction a little less exact. Since such errors are harmless, every access is relaxed.

from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libcpp.atomic cimport atomic, memory_order_relaxed

from tenure._store.tree.compiled cimport Key


cdef extern from "tenure/_store/state/read_log.hpp" namespace "tenure" nogil:
    const uint32_t READ_SLOTS
    const uint32_t READ_REGIONS
    cdef cppclass ReadLog:
        atomic[uint32_t] databases
        atomic[uint8_t]* written
        atomic[uint64_t]* slots

cdef extern from "tenure/_store/tree/digest.hpp" namespace "tenure" nogil:
    uint64_t key_digest "tenure::digest_bytes"(const char* bytes, size_t size, uint64_t seed) noexcept

cdef enum:
    READ_BUCKET_SLOTS = 4       # the number of adjacent slots in which one hash may be stored
    # A record stops counting at this many reads. From then on, readers of a hot key share its cache line without writing
    # it.
    MAX_READ_COUNT = 4095


cdef inline uint32_t usage_hash(uint32_t database, Key key) noexcept nogil:
    """Return the hash that identifies a key in read logs and in `uses.pxd`. It is equal on all members, and never 0."""
    return max(<uint32_t>(key_digest(key.bytes, key.size, database) >> 32), <uint32_t>1)


cdef inline void read_log_add(ReadLog* log, uint32_t hash, uint32_t count) noexcept nogil:
    cdef uint32_t first = hash % (READ_SLOTS // READ_BUCKET_SLOTS) * READ_BUCKET_SLOTS, at = first + (hash >> 30), before = 0, i
    cdef atomic[uint8_t]* written = &log.written[first // (READ_SLOTS // READ_REGIONS)]
    cdef uint64_t record
    for i in range(first, first + READ_BUCKET_SLOTS):
        record = log.slots[i].load(memory_order_relaxed)        # relaxed: a stale record only miscounts reads
        if record == 0 or record >> 32 == hash:
            at = i
            before = <uint32_t>record
            break
    if before < MAX_READ_COUNT:
        # relaxed: a race only miscounts reads
        log.slots[at].store(<uint64_t>hash << 32 | (before + count), memory_order_relaxed)
    if not written.load(memory_order_relaxed):                  # relaxed: a race only delays or loses a record
        written.store(1, memory_order_relaxed)


cdef inline void record_read(ReadLog* log, uint32_t database, Key key) noexcept nogil:
    """Record that a key was read, if its database is tracked. Thread-safe."""
    if log.databases.load(memory_order_relaxed) >> database & 1:        # relaxed: a stale mask only miscounts reads
        read_log_add(log, usage_hash(database, key), 1)


cdef void read_log_set_databases(ReadLog* log, uint32_t databases) noexcept nogil  # sets which databases' reads are recorded
# Empties the log, and passes each record to `take`. Only one thread may empty a log.
cdef void read_log_drain(
    ReadLog* log, void (*take)(void* context, uint32_t hash, uint32_t count) noexcept nogil, void* context) noexcept nogil
