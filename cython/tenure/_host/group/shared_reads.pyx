"""Exchanges records of which keys were read, for eviction. `shared_reads.pxd` has the format."""

from libc.stdint cimport INT64_MAX, uint64_t
from libc.string cimport memcpy

from tenure._core.compiled cimport clock_monotonic_ns
from tenure._net.compiled cimport transport_send_data
from tenure._raft.types cimport OK

cdef enum:
    MAX_SAMPLED_READS = 256     # the maximum number of records per follower in one `share_reads` call
    # The longest that the host's loop sleeps while the store records reads. Readers do not wake the loop, so it must
    # poll for their records.
    MAX_SLEEP_NS = 50_000_000


cdef inline bint has_store(const Member* m) noexcept nogil:
    return m.machine.evaluation != NULL and m.raft.failed == OK


cdef void send_records(Member* m, uint64_t peer, const uint64_t* records, size_t count) noexcept nogil:
    cdef uint32_t group = m.group
    cdef size_t part
    while count:
        part = min(count, <size_t>MAX_SHARED_READS)
        transport_send_data(
            m.transport, peer, DATA_READS, <const char*>&group, sizeof(group), <const char*>records,
            <uint32_t>(part * sizeof(uint64_t)))
        records += part
        count -= part


cdef void share_reads(Member* m) noexcept nogil:
    """Send the other members the new records of which keys were read here, to guide eviction.

    The leader gets all records. Other members need records only if they lead later, so under heavy load they get a sample.
    """
    cdef const uint64_t* records = NULL
    cdef size_t count = m.machine.evaluation.export_reads(m.machine.self, &records) if has_store(m) else 0, i
    cdef size_t sampled = min(count, <size_t>MAX_SAMPLED_READS)
    cdef size_t skipped = <size_t>clock_monotonic_ns() % (count - sampled + 1) if count > sampled else 0
    cdef uint64_t peer
    for i in range(m.raft.progress.size if count else 0):
        peer = m.raft.progress.data[i].id
        if peer == m.id:
            continue
        if peer == m.raft.lead:
            send_records(m, peer, records, count)
        else:
            send_records(m, peer, records + skipped, sampled)


cdef int64_t shared_reads_due_ns(const Member* m) noexcept nogil:
    if has_store(m) and m.machine.evaluation.is_recording_reads(m.machine.self):
        return clock_monotonic_ns() + MAX_SLEEP_NS
    return INT64_MAX


cdef uint32_t shared_reads_group(const char* bytes, uint32_t size) noexcept nogil:
    cdef uint32_t group
    if size % sizeof(uint64_t) != sizeof(group) or size // sizeof(uint64_t) > MAX_SHARED_READS:
        return 0xFFFFFFFF
    memcpy(&group, bytes, sizeof(group))
    return group


cdef void shared_reads_on_data(Member* m, const char* bytes, uint32_t size) noexcept nogil:
    cdef uint64_t records[MAX_SHARED_READS]
    if has_store(m):
        memcpy(records, bytes + sizeof(uint32_t), size - sizeof(uint32_t))
        m.machine.evaluation.import_reads(m.machine.self, records, size // sizeof(uint64_t))
