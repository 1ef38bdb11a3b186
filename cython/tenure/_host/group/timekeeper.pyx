"""Connects the core's group time to this machine's clocks, the state machine and the data directory.

    wall clock, directory ---> raft.time ---> state machine, directory

The Raft core gets a reading of the wall clock, and reports it to the leader. The state machine gets the offset of the
group's time from this machine's clock, so that any thread can compute the time. The directory stores that offset for the
next process, so the time continues without a gap even if all members restart. The snapshot thread writes the offset, since
the loop must not wait for a disk.
"""

from libc.stdint cimport int64_t
from libc.stdlib cimport calloc

from tenure._core.compiled cimport clock_now_ns, clock_wall_ms
from tenure._host.workers.compiled cimport JOB_SAVE_TIME, SnapshotJob, snapshotter_push
from tenure._raft.compiled cimport raft_is_time_known, raft_restore_time, raft_set_wall_clock
from tenure._storage.compiled cimport time_note_read

cdef enum:
    # The offset of the group's time from the local clock is saved on disk. It is not rewritten while the saved offset
    # is this close to the current one.
    SAVE_TOLERANCE_NS = 5_000_000
    SAVE_INTERVAL_NS = 1_000_000_000  # the minimum interval between two writes of the offset


cdef void timekeeper_open(Member* m, const Directory* directory) noexcept nogil:
    cdef int64_t ahead_ns = 0, now_ns = clock_now_ns()
    raft_set_wall_clock(m.raft, clock_wall_ms() * 1_000_000, now_ns)
    if time_note_read(directory.path, m.group, now_ns, &ahead_ns):
        raft_restore_time(m.raft, ahead_ns)
        m.time.saved_ahead_ns = ahead_ns
        m.time.saved_ns = now_ns


cdef void save_time_offset(Member* m, int64_t now_ns) noexcept nogil:
    cdef int64_t ahead_ns = m.raft.time.ahead_ns
    cdef SnapshotJob* job
    if m.time.saved_ns != 0 and (
            now_ns - m.time.saved_ns < SAVE_INTERVAL_NS
            or -SAVE_TOLERANCE_NS <= ahead_ns - m.time.saved_ahead_ns <= SAVE_TOLERANCE_NS):
        return
    job = <SnapshotJob*>calloc(1, sizeof(SnapshotJob))
    if job == NULL:
        return
    job.kind = JOB_SAVE_TIME
    job.group = m.group
    job.ahead_ns = ahead_ns
    if snapshotter_push(m.snapshots.snapshotter, job):
        m.time.saved_ahead_ns = ahead_ns
        m.time.saved_ns = now_ns


cdef inline void set_machine_clock(Member* m) noexcept nogil:
    if m.machine.evaluation != NULL:
        m.time.published_ahead_ns = m.raft.time.ahead_ns
        m.machine.evaluation.set_clock(m.machine.self, m.time.published_ahead_ns)


cdef void timekeeper_catch_up(Member* m) noexcept nogil:
    # `ahead_ns` is the group's time minus the local clock. The state machine gets an increase at once. A decrease waits
    # for the next tick, since each update invalidates a cache line in the reading threads.
    if m.raft.time.known and m.raft.time.ahead_ns > m.time.published_ahead_ns:
        set_machine_clock(m)


cdef void timekeeper_tick(Member* m, int64_t now_ns) noexcept nogil:
    raft_set_wall_clock(m.raft, clock_wall_ms() * 1_000_000, now_ns)
    if now_ns <= 0 or not raft_is_time_known(m.raft):
        return
    if m.time.published_ahead_ns != m.raft.time.ahead_ns:
        set_machine_clock(m)
    save_time_offset(m, now_ns)
