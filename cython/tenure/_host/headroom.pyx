"""Decides whether the disk and the memory have room for the longer log of a postponed snapshot (snapshots/spacing.pyx).

A host's groups share both, so the decision is made for all of them together. While either is short, snapshots are taken as
often as for small stores.

The loop must not wait for a file, so others measure. The snapshot thread measures the disk once a second, but only while a
snapshot is or could be postponed. Python reports the spare memory every few seconds. Both are compared with the stores'
current size, so a store that grows quickly cannot outrun the measurements. Loop thread only.
"""

from libc.stdint cimport INT64_MAX, int64_t, uint32_t, uint64_t
from libc.stdlib cimport calloc
from libcpp.atomic cimport memory_order_relaxed

from tenure._host.snapshots.compiled cimport spacing_bytes, spacing_log_bytes, spacing_store_bytes
from tenure._host.state.compiled cimport Member
from tenure._host.workers.compiled cimport JOB_MEASURE_DISK, SnapshotJob, snapshot_job_free, snapshotter_push
from tenure._storage.compiled cimport DiskSpace
from tenure._store.state.compiled cimport Store

cdef enum:
    DISK_CHECK_INTERVAL_NS = 1_000_000_000
    SPARE_BYTES_PER_LOG_BYTE = 4    # the log stays in memory while the snapshot is written, and a restart loads twice as much
    # Each group needs two spacings of the shared log. Twice as much is allowed before a group that has written little must
    # take a snapshot, just so that old log files can be removed.
    MAX_SHARED_LOG_SPACINGS = 4

cdef struct StoreTotals:
    # Sums over the host's stores.
    uint64_t store_bytes
    uint64_t spacing_bytes
    uint64_t log_bytes          # of the log since each store's latest snapshot


cdef StoreTotals sum_stores(const Host* host) noexcept nogil:
    cdef StoreTotals totals = StoreTotals(0, 0, 0)
    cdef const Member* m
    cdef uint64_t store_bytes
    cdef size_t i
    for i in range(host.replicas.size):
        m = host.replicas.data[i].member
        store_bytes = spacing_store_bytes(m)
        totals.store_bytes += store_bytes
        totals.spacing_bytes += spacing_bytes(m, store_bytes)
        totals.log_bytes += spacing_log_bytes(m)
    return totals


cdef bint is_memory_short(const Headroom* headroom, const StoreTotals* totals) noexcept nogil:
    return (
        headroom.memory_bytes != 0
        and totals.store_bytes + SPARE_BYTES_PER_LOG_BYTE * totals.log_bytes >= headroom.memory_bytes)


cdef uint32_t members_per_disk(const Host* host) noexcept nogil:
    """If the groups run in separate processes, a member of each may use this disk, and need as much space as this one."""
    cdef const Member* m = first_member(host)
    if m.machine.evaluation == NULL:        # only the built-in store evaluates requests
        return 1
    return max((<const Store*>m.machine.self).slot_share.group_count, <uint32_t>1)


cdef bint is_disk_short(const Host* host, const StoreTotals* totals) noexcept nogil:
    """Whether the disk lacks the space for one more snapshot of each store, two spacings and two log files.

    Each group keeps two snapshots while it writes a third. If the existing ones are missing or smaller than the store, the
    difference is needed too: the log that is postponed now stays on disk until two more snapshots are complete.
    """
    cdef const DiskSpace* disk = &host.headroom.disk
    cdef uint64_t snapshots = 3 * totals.store_bytes - min(disk.snapshot_bytes, 2 * totals.store_bytes)
    # `segment_bytes` never changes, so the loop may read it although the log belongs to its writer
    cdef uint64_t needed = snapshots + 2 * (totals.spacing_bytes + host.wal.segment_bytes)
    return host.headroom.has_measured_disk and disk.free_bytes < needed * members_per_disk(host)


cdef void request_disk_measurement(Host* host) noexcept nogil:
    """Ask the snapshot thread to measure the disk. After a failure, the next tick tries again."""
    cdef SnapshotJob* job = <SnapshotJob*>calloc(1, sizeof(SnapshotJob))
    if job == NULL:
        return
    job.kind = JOB_MEASURE_DISK
    if snapshotter_push(host.snapshotter, job):
        host.headroom.measure_at_ns = INT64_MAX


cdef void update_headroom(Host* host, int64_t monotonic_ns) noexcept nogil:
    cdef StoreTotals totals = sum_stores(host)
    host.headroom.is_short = is_memory_short(&host.headroom, &totals) or is_disk_short(host, &totals)
    if monotonic_ns >= host.headroom.measure_at_ns:
        request_disk_measurement(host)


cdef void headroom_on_disk_measured(Host* host, SnapshotJob* job, int64_t monotonic_ns) noexcept nogil:
    """Handle a finished JOB_MEASURE_DISK. Frees the job."""
    host.headroom.disk = job.disk
    host.headroom.has_measured_disk = True
    host.headroom.measure_at_ns = monotonic_ns + DISK_CHECK_INTERVAL_NS
    snapshot_job_free(job)
    update_headroom(host, monotonic_ns)


cdef void headroom_tick(Host* host, int64_t monotonic_ns) noexcept nogil:
    # relaxed: the report is a single value, and publishes no other data
    cdef uint64_t spare = host.shared.spare_memory_report.exchange(0, memory_order_relaxed)
    cdef bint is_wanted = False
    cdef Member* m
    cdef size_t i
    if spare != 0:
        host.headroom.memory_bytes = spare + sum_stores(host).store_bytes
    for i in range(host.replicas.size):
        m = host.replicas.data[i].member
        is_wanted = is_wanted or m.snapshots.wants_headroom
        m.snapshots.wants_headroom = False
    if is_wanted:
        update_headroom(host, monotonic_ns)


cdef bint headroom_allows_shared_log(Host* host, int64_t monotonic_ns) noexcept nogil:
    """Whether the groups' shared log may keep its oldest file, although it has more than the usual number of files."""
    # relaxed: polled at every tick, like `pinned_by`
    if host.writer.pinned_log_bytes.load(memory_order_relaxed) >= MAX_SHARED_LOG_SPACINGS * sum_stores(host).spacing_bytes:
        return False
    update_headroom(host, monotonic_ns)
    return not host.headroom.is_short
