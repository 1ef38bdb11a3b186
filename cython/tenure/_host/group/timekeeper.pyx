"""Connects the core's group time to this machine's clocks, the state machine and the data directory.

    wall clock, directory ---> raft.time ---> state machine, directory

The Raft core gets a reading of the wall clock, and reports it to the leader. The state machine gets the offset of the
group's time from this machine's clock, so that any thread can compute the time. The directory stores that offset for the
next process, so the time continues without a gap even if all members restart.

The log writer saves the offset, in order with the entries. If the leader sets the time back, the new offset is therefore saved
before any later entry. Otherwise a restarted member could have a lock in its log, and a time at which that lock has expired.
"""

from libc.stdint cimport int64_t
from libc.stdlib cimport calloc

from tenure._core.compiled cimport clock_now_ns, clock_wall_ms
from tenure._host.workers.compiled cimport WriteJob, writer_has_capacity
from tenure._raft.compiled cimport raft_is_time_known, raft_restore_time, raft_set_wall_clock
from tenure._raft.types cimport OK
from tenure._storage.compiled cimport time_note_read

cdef enum:
    # The offset of the group's time from the local clock is saved on disk. It is not rewritten while the saved offset
    # is this close to the current one.
    SAVE_TOLERANCE_NS = 5_000_000
    SAVE_INTERVAL_NS = 1_000_000_000  # the minimum interval between two writes, unless the time is set back


cdef void timekeeper_open(Member* m, const Directory* directory) noexcept nogil:
    cdef int64_t ahead_ns = 0, now_ns = clock_now_ns()
    raft_set_wall_clock(m.raft, clock_wall_ms() * 1_000_000, now_ns)
    if time_note_read(directory.path, m.group, now_ns, &ahead_ns):
        raft_restore_time(m.raft, ahead_ns)
        m.time.saved_ahead_ns = ahead_ns
        m.time.saved_ns = now_ns


cdef inline bint is_saved_time_ahead(const Member* m) noexcept nogil:
    return m.time.saved_ns != 0 and m.time.saved_ahead_ns - m.raft.time.ahead_ns > SAVE_TOLERANCE_NS


cdef inline bint is_routine_save_due(const Member* m, int64_t now_ns) noexcept nogil:
    cdef bint is_outdated = m.time.is_unsaved or m.raft.time.ahead_ns - m.time.saved_ahead_ns > SAVE_TOLERANCE_NS
    cdef bint is_due = m.time.saved_ns == 0 or (is_outdated and now_ns - m.time.saved_ns >= SAVE_INTERVAL_NS)
    return is_due and writer_has_capacity(m.writer)


cdef void save_time_offset(Member* m, int64_t now_ns) noexcept nogil:
    cdef WriteJob* job = <WriteJob*>calloc(1, sizeof(WriteJob))
    if job == NULL:
        return
    job.saves_time = True
    job.time_ahead_ns = m.raft.time.ahead_ns
    if queue_write_job(m, job):
        m.time.is_unsaved = False
        m.time.saved_ahead_ns = m.raft.time.ahead_ns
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
    if is_saved_time_ahead(m) and m.raft.failed == OK:
        save_time_offset(m, clock_now_ns())


cdef void timekeeper_tick(Member* m, int64_t now_ns) noexcept nogil:
    raft_set_wall_clock(m.raft, clock_wall_ms() * 1_000_000, now_ns)
    if now_ns <= 0 or not raft_is_time_known(m.raft):
        return
    if m.time.published_ahead_ns != m.raft.time.ahead_ns:
        set_machine_clock(m)
    if is_saved_time_ahead(m) or is_routine_save_due(m, now_ns):
        save_time_offset(m, now_ns)
