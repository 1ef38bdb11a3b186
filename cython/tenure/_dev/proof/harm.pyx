"""Injects faults that are already fully specified. Only a machine's first boot is random here.

A fault's end is scheduled when the fault begins, so that the cluster always recovers.
"""

from libc.stdint cimport int32_t, int64_t, uint64_t

from tenure._dev.proof.raft.compiled cimport ids_contain
from tenure._dev.proof.world cimport (
    COUNT_APPLY_STALLS, COUNT_CLOCK_FAULTS, COUNT_CLOCK_JUMPS, COUNT_DISK_STALLS, COUNT_PARTITIONS, EV_CLOCK_THAW,
    EV_RESTART, EV_RESUME, FAULT_APPLY_STALL, FAULT_CLOCK_FAILURE, FAULT_CLOCK_FREEZE, FAULT_CLOCK_JUMP, FAULT_CLOCK_RATE,
    FAULT_CONF_CHANGE, FAULT_CRASH, FAULT_DISK_COPY, FAULT_DISK_FAILURE, FAULT_DISK_RESTORE, FAULT_DISK_STALL,
    FAULT_FORGET_LEADER, FAULT_FULL_DISK, FAULT_LATE_EXTENSION, FAULT_LOG_DAMAGE, FAULT_PARTITION, FAULT_PAUSE, FAULT_RAISE,
    FAULT_SLOW_DISK, FAULT_SLOW_LINK, FAULT_STEP_DOWN, FAULT_TRANSFER, FAULT_WIPE, STREAM_CLOCK, TRACE_FAULT, Event, Fault,
    Member, World, clock_change, count, random_below, random_between, seed_stream, world_schedule, world_trace,
)


cdef void set_clock(World* w, Member* m, int64_t reading_ns, int64_t rate_ppm) noexcept nogil:
    """Boot a machine: set the reading and the rate of its clock."""
    m.clock.base_true_ns = w.now_ns
    m.clock.base_local_ns = reading_ns
    m.clock.rate_ppm = rate_ppm
    m.clock.frozen = False
    m.clock.unreadable_until_ns = 0


cdef void boot_all_members(World* w) noexcept nogil:
    """Boots every machine."""
    cdef int64_t bound = w.profile.clock_rate_max_ppm, draw, rate
    cdef int32_t i
    cdef uint64_t rng
    for i in range(w.count):
        rng = seed_stream(w, STREAM_CLOCK, <uint64_t>i)
        draw = random_below(&rng, 6)
        rate = bound if draw == 0 else -bound if draw == 1 else random_between(&rng, -bound, bound)
        set_clock(w, &w.members[i], 1 + random_below(&rng, w.profile.clock_offset_max_ns), rate)
        if w.profile.restored and i < w.profile.members:
            write_restored_disk(w, &w.members[i])
        if w.profile.first_start_max_ns:
            world_schedule(w, w.now_ns + random_below(&rng, w.profile.first_start_max_ns), EV_RESTART, i)
        else:
            host_start(w, &w.members[i])


cdef void cut_links(World* w, const Fault* fault) noexcept nogil:
    cdef int32_t i
    for i in range(w.count):
        if fault.other >= 0 and fault.other != i:
            continue
        if fault.direction != 2:
            network_block(w, fault.member, i, fault.from_ns, fault.until_ns)
        if fault.direction != 1:
            network_block(w, i, fault.member, fault.from_ns, fault.until_ns)


cdef void slow_link_direction(World* w, int32_t from_, int32_t to, const Fault* fault) noexcept nogil:
    if fault.value:
        network_throttle(w, from_, to, fault.value, fault.until_ns)
    else:
        network_slow_link(w, from_, to, fault.until_ns)


cdef void slow_links(World* w, const Fault* fault) noexcept nogil:
    cdef int32_t i
    for i in range(w.count):
        if fault.other >= 0 and fault.other != i:
            continue
        if fault.direction != 2:
            slow_link_direction(w, fault.member, i, fault)
        if fault.direction != 1:
            slow_link_direction(w, i, fault.member, fault)


cdef void pause_member(World* w, Member* m, const Fault* fault) noexcept nogil:
    cdef Fault isolation = fault[0]
    if not m.alive or m.paused:
        return
    host_pause(w, m)
    world_schedule(w, w.now_ns + fault.value, EV_RESUME, m.at).incarnation = m.incarnation
    if fault.until_ns:
        # messages in flight wait in the socket; later ones are lost until a while after the resume
        isolation.other = -1
        isolation.direction = 0
        cut_links(w, &isolation)


cdef void freeze_clock(World* w, Member* m, const Fault* fault) noexcept nogil:
    if m.clock.frozen:
        return
    count(w, COUNT_CLOCK_FAULTS)
    clock_change(w, m, m.clock.rate_ppm, True)
    m.tick_epoch += 1
    if w.profile.freeze_isolates:
        cut_links(w, fault)
    world_schedule(w, fault.until_ns, EV_CLOCK_THAW, m.at)


cdef void jump_clock(World* w, Member* m, int64_t by_ns) noexcept nogil:
    if m.clock.frozen:
        return
    count(w, COUNT_CLOCK_JUMPS)
    m.clock.base_local_ns += by_ns
    m.last_clock_jump_ns = w.now_ns
    host_restart_ticks(w, m)


cdef void wipe_member(World* w, Member* m) noexcept nogil:
    cdef const Member* other
    cdef int32_t i
    disk_wipe(m)
    m.wiped = True
    for i in range(w.count if w.profile.founding and w.max_applied != 0 else 0):
        other = &w.members[i]
        if other.alive and other.raft.configuration_index == w.max_conf_change_index:   # it has the newest configuration
            m.was_wiped_as_voter = ids_contain(other.raft.configuration.voters, other.raft.configuration.voters_count, m.id)


cdef void apply_fault(World* w, const Fault* fault) noexcept nogil:
    cdef Member* m = &w.members[fault.member]
    cdef Event* event
    w.last_fault_ns = w.now_ns
    world_trace(w, TRACE_FAULT, m, fault.kind, 0)
    if fault.kind == FAULT_PARTITION:
        count(w, COUNT_PARTITIONS)
        cut_links(w, fault)
    elif fault.kind == FAULT_SLOW_LINK:
        slow_links(w, fault)
    elif fault.kind == FAULT_PAUSE:
        pause_member(w, m, fault)
    elif fault.kind == FAULT_CRASH:
        if m.alive:
            host_crash(w, m, <uint64_t>fault.value)
            event = world_schedule(w, fault.until_ns, EV_RESTART, m.at)
            event.a = fault.reading_ns
            event.b = fault.rate_ppm
    elif fault.kind == FAULT_WIPE:
        host_crash(w, m, 0)
        wipe_member(w, m)
        world_schedule(w, fault.until_ns, EV_RESTART, m.at)
    elif fault.kind == FAULT_LOG_DAMAGE:
        host_crash(w, m, 0)
        if disk_damage(m, <uint64_t>fault.value):
            wipe_member(w, m)   # startup fails, so the operator wipes the directory
        world_schedule(w, fault.until_ns, EV_RESTART, m.at)
    elif fault.kind == FAULT_DISK_COPY:
        disk_save_copy(w, m)
    elif fault.kind == FAULT_DISK_RESTORE:
        host_crash(w, m, 0)
        disk_restore_copy(w, m)
        world_schedule(w, fault.until_ns, EV_RESTART, m.at)
    elif fault.kind == FAULT_DISK_STALL:
        count(w, COUNT_DISK_STALLS)
        m.disk_stalled_until_ns = fault.until_ns
    elif fault.kind == FAULT_SLOW_DISK:
        m.disk_slow_until_ns = fault.until_ns
    elif fault.kind == FAULT_DISK_FAILURE:
        m.next_sync_fails = m.alive
        m.restart_at_ns = fault.until_ns
    elif fault.kind == FAULT_FULL_DISK:
        m.is_disk_full = True
        m.restart_at_ns = fault.until_ns
    elif fault.kind == FAULT_RAISE:
        w.next_command_raises = True
    elif fault.kind == FAULT_APPLY_STALL:
        count(w, COUNT_APPLY_STALLS)
        m.apply_stalled_until_ns = fault.until_ns
    elif fault.kind == FAULT_CLOCK_FAILURE:
        count(w, COUNT_CLOCK_FAULTS)
        m.clock.unreadable_until_ns = fault.until_ns
    elif fault.kind == FAULT_CLOCK_FREEZE:
        freeze_clock(w, m, fault)
    elif fault.kind == FAULT_CLOCK_RATE:
        if not m.clock.frozen:
            clock_change(w, m, fault.rate_ppm, False)
            host_restart_ticks(w, m)
    elif fault.kind == FAULT_CLOCK_JUMP:
        jump_clock(w, m, fault.value)
    elif fault.kind == FAULT_TRANSFER:
        host_transfer_leadership(w, m, <uint64_t>fault.other + 1)
        if fault.until_ns:
            cut_links(w, fault)
    elif fault.kind == FAULT_CONF_CHANGE:
        propose_membership_change(w, m, fault)
    elif fault.kind == FAULT_STEP_DOWN:
        host_step_down(w, m)
    elif fault.kind == FAULT_FORGET_LEADER:
        host_forget_leader(w, m)
    elif fault.kind == FAULT_LATE_EXTENSION:
        requests_delay_extension(w, m, fault.value)


cdef void end_fault(World* w, Event* event) noexcept nogil:
    """Handles EV_RESUME, EV_RESTART and EV_CLOCK_THAW."""
    cdef Member* m = &w.members[event.member]
    if event.kind == EV_RESUME:
        if event.incarnation == m.incarnation:
            host_resume(w, m)
    elif event.kind == EV_RESTART:
        if not m.alive:
            if event.a:
                set_clock(w, m, event.a, event.b)   # a reboot resets the clock
                m.time_saved = False
            host_start(w, m)
    elif event.kind == EV_CLOCK_THAW:
        if m.clock.frozen:
            clock_change(w, m, m.clock.rate_ppm, False)
            w.baseline_group_time_ns = 0    # the group's time may rightly have stood still with this clock
            host_restart_ticks(w, m)
