"""Creates and drains read logs."""

from posix.mman cimport MAP_ANONYMOUS, MAP_FAILED, MAP_PRIVATE, PROT_READ, PROT_WRITE, mmap, munmap


cdef ReadLog* read_log_new() noexcept nogil:
    """Creates a log, whose pages take memory only once reads are recorded. Returns null if mmap fails."""
    cdef void* at = mmap(NULL, sizeof(ReadLog), PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0)
    return <ReadLog*>(NULL if at == MAP_FAILED else at)


cdef void read_log_free(ReadLog* log) noexcept nogil:
    if log != NULL:
        munmap(log, sizeof(ReadLog))


cdef void read_log_set_databases(ReadLog* log, uint32_t databases) noexcept nogil:
    # relaxed: a reader with a stale value of `databases` only miscounts reads. The test avoids an unnecessary store, which
    # would take the cache line away from every reader.
    if log.databases.load(memory_order_relaxed) != databases:
        log.databases.store(databases, memory_order_relaxed)


cdef void read_log_drain(
        ReadLog* log, void (*take)(void* context, uint32_t hash, uint32_t count) noexcept nogil, void* context) noexcept nogil:
    cdef uint32_t size = READ_SLOTS // READ_REGIONS, region, i
    cdef uint64_t record
    for region in range(READ_REGIONS):
        # relaxed, in this whole loop: a race with a reader only loses a record or counts it twice
        if not log.written[region].load(memory_order_relaxed):
            continue
        log.written[region].store(0, memory_order_relaxed)
        for i in range(region * size, (region + 1) * size):
            record = log.slots[i].load(memory_order_relaxed)
            if record:
                log.slots[i].store(0, memory_order_relaxed)
                take(context, <uint32_t>(record >> 32), min(<uint32_t>record, <uint32_t>MAX_READ_COUNT))
