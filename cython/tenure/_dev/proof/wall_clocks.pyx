"""Simulates wall clocks that jump, and checks that the group's time ignores them.

A wall clock is the sum of true time, a small skew between machines, and an offset that lasts until the next step. Under every
leader, the group's time must advance like true time. The check allows for the clocks' rate error, and for the age of the last
message that a new leader had received.
"""

from libc.stdint cimport int64_t, uint64_t

from tenure._dev.proof.monitor cimport record_violation
from tenure._dev.proof.raft.compiled cimport raft_is_time_known, raft_restore_time, raft_time_ns
from tenure._dev.proof.world cimport STREAM_WALL_CLOCKS, VIOLATION_GROUP_TIME, random_below, random_between, seed_stream

cdef enum:
    SKEW_NS = 70_000_000        # between the wall clocks of two machines
    SLACK_NS = 3_000_000_000    # allows for a new leader that last heard from its predecessor some time ago


cdef int64_t wall_clock(World* w, Member* m) noexcept nogil:
    if w.profile.wall_step_every_ns != 0 and w.now_ns >= m.wall_step_at_ns:
        if m.wall_random == 0:
            m.wall_random = seed_stream(w, STREAM_WALL_CLOCKS, m.id) | 1
        else:
            m.wall_step_ns = random_between(&m.wall_random, -w.profile.wall_step_max_ns, w.profile.wall_step_max_ns)
        m.wall_step_at_ns = w.now_ns + random_below(&m.wall_random, 2 * w.profile.wall_step_every_ns)
    return w.profile.began_ns + w.now_ns + SKEW_NS * m.at + m.wall_step_ns


cdef void check_group_time(World* w, const Member* m, int64_t now_ns) noexcept nogil:
    cdef int64_t time_ns = raft_time_ns(m.raft, now_ns), true_ns, passed_ns, off_ns
    if time_ns == 0 or w.profile.wall_step_every_ns == 0:
        return
    if w.baseline_group_time_ns != 0:
        true_ns = w.now_ns - w.baseline_true_ns
        passed_ns = time_ns - w.baseline_group_time_ns
        off_ns = SLACK_NS + true_ns // 1_000_000 * w.profile.clock_rate_max_ppm
        if not true_ns - off_ns <= passed_ns <= true_ns + off_ns:
            record_violation(w, VIOLATION_GROUP_TIME, m, 0, <uint64_t>passed_ns, <uint64_t>true_ns)
            w.baseline_group_time_ns = time_ns
            w.baseline_true_ns = w.now_ns
        return                  # keep the first reading as the baseline, so that small errors add up
    w.baseline_group_time_ns = time_ns
    w.baseline_true_ns = w.now_ns


cdef void save_group_time(Member* m) noexcept nogil:
    if raft_is_time_known(m.raft):
        m.time_saved = True
        m.time_ahead_ns = m.raft.time.ahead_ns


cdef void restore_group_time(Member* m) noexcept nogil:
    if m.time_saved:
        raft_restore_time(m.raft, m.time_ahead_ns)
