"""A member's log on a simulated disk. A sync is usually fast, but it can be slow, stall for a long time, or fail.

Writes become durable in order, one whole Ready at a time. A crash loses the unsynced writes, except possibly a prefix.
Only a full disk splits a write: it stores the hard state without the entries.
One sync runs at a time, and covers the writes queued before it began. After each sync, the mark records where the log ends.
`disk_damage` removes entries from the end of the log without updating the mark.

    durable_entries[i].index == durable_offset + 1 + i        snapshot.index >= durable_offset
"""

from libc.stdint cimport int64_t, uint64_t
from libc.string cimport memset

from tenure._core.blob cimport blob_release
from tenure._core.vec cimport Vec
from tenure._dev.proof.monitor cimport record_violation
from tenure._dev.proof.raft.guards cimport guard_on
from tenure._dev.proof.raft.types cimport (
    FOUNDERS_LOST_DISK, Entry, HardState, entries_push, entries_release, messages_release,
)
from tenure._dev.proof.world cimport (
    COUNT_LOST_WRITES, EV_SYNCED, PLANTED_NO_MARK, VIOLATION_LOG_ORDER, VIOLATION_LOST_VOTER_RETURNS, DiskWrite, Event,
    Member, World, random_between, world_schedule,
)


cdef uint64_t disk_last_index(const Member* m) noexcept nogil:
    return m.durable_offset + m.durable_entries.size


cdef int64_t draw_sync_duration_ns(World* w, Member* m) noexcept nogil:
    """Return the duration of a sync starting now."""
    cdef int64_t wait = max(m.disk_stalled_until_ns - w.now_ns, 0)
    if w.now_ns < m.disk_slow_until_ns:
        return wait + random_between(&m.rng, w.profile.slow_sync_min_ns, w.profile.slow_sync_max_ns)
    return wait + random_between(&m.rng, w.profile.sync_min_ns, w.profile.sync_max_ns)


cdef void disk_write(World* w, Member* m, DiskWrite* write) noexcept nogil:
    """Takes ownership of the write's buffers."""
    write.queued_ns = w.now_ns
    if not m.writes.push(write[0]):
        w.no_memory = True
        entries_release(&write.entries)
        messages_release(&write.after_append)


cdef void disk_schedule_sync(World* w, Member* m) noexcept nogil:
    """Starts a sync if there is something to sync."""
    cdef Event* event
    if m.syncing or m.writes.size == 0:
        return
    m.syncing = True
    event = world_schedule(w, w.now_ns + draw_sync_duration_ns(w, m), EV_SYNCED, m.at)
    event.incarnation = m.incarnation
    event.a = <int64_t>m.writes.data[m.writes.size - 1].number


cdef void drop_durable_entries(Member* m) noexcept nogil:
    cdef size_t i
    for i in range(m.durable_entries.size):
        blob_release(m.durable_entries.data[i].data)
    m.durable_entries.clear()


cdef void make_durable(World* w, Member* m, DiskWrite* write) noexcept nogil:
    cdef size_t i, kept
    if m.was_wiped_as_voter and (write.snapshot != NULL or write.entries.size):
        record_violation(w, VIOLATION_LOST_VOTER_RETURNS, m, 0, write.entries.size, 0)
    if write.hard_changed:
        m.hard = write.hard
    if write.snapshot != NULL:
        drop_durable_entries(m)
        m.snapshot = write.snapshot
        m.durable_offset = write.snapshot.index
    if write.entries.size == 0:
        return
    if write.entries.data[0].index <= m.durable_offset or write.entries.data[0].index > disk_last_index(m) + 1:
        record_violation(w, VIOLATION_LOG_ORDER, m, 0, write.entries.data[0].index, disk_last_index(m))
        return
    kept = <size_t>(write.entries.data[0].index - m.durable_offset - 1)
    while m.durable_entries.size > kept:
        m.durable_entries.size -= 1
        blob_release(m.durable_entries.data[m.durable_entries.size].data)
    for i in range(write.entries.size):
        if m.durable_entries.push(write.entries.data[i]):
            write.entries.data[i].data = NULL   # moved
        else:
            w.no_memory = True
    entries_release(&write.entries)
    if w.profile.founding:
        m.wiped = False     # the disk was lost before the group was founded


cdef size_t disk_complete_sync(World* w, Member* m, uint64_t number) noexcept nogil:
    """Complete a sync. Returns how many writes became durable."""
    cdef size_t done = 0
    m.syncing = False
    while done < m.writes.size and m.writes.data[done].number <= number:
        make_durable(w, m, &m.writes.data[done])
        done += 1
    if guard_on(w.guards_off, PLANTED_NO_MARK):
        m.mark = disk_last_index(m)
    return done


cdef bint disk_store_only_hard_state(Member* m, uint64_t number) noexcept nogil:
    """End a sync on a full disk, as `write_hard_states_only` in _storage/wal.pyx does.

    Returns False, and stores nothing, if the sync has no entries: such writes still fit into the log's reserve.
    """
    cdef HardState hard = m.hard
    cdef bint has_entries = False
    cdef size_t i
    for i in range(m.writes.size):
        if m.writes.data[i].number <= number:
            has_entries = has_entries or m.writes.data[i].entries.size != 0
            if m.writes.data[i].hard_changed:
                hard = m.writes.data[i].hard
    if has_entries:
        hard.commit = m.hard.commit
        m.hard = hard
    return has_entries


cdef size_t disk_crash(World* w, Member* m, uint64_t luck) noexcept nogil:
    """Returns how many pending writes survive."""
    cdef size_t i, survive = 0
    if luck & 1:
        survive = <size_t>((luck >> 1) % (m.writes.size + 1))
    w.counters[<int>COUNT_LOST_WRITES] += <int64_t>(m.writes.size - survive)
    for i in range(survive):
        make_durable(w, m, &m.writes.data[i])
    m.mark = min(m.mark, disk_last_index(m))    # the real mark counts batches, so replaced entries do not look lost
    return survive


cdef void disk_wipe(Member* m) noexcept nogil:
    """Erases everything; the process must be stopped."""
    drop_durable_entries(m)
    memset(&m.hard, 0, sizeof(m.hard))
    m.durable_offset = m.mark = 0
    m.snapshot = NULL


cdef bint disk_damage(Member* m, uint64_t entries) noexcept nogil:
    """Drop the last entries of a stopped member. Returns whether the mark reveals the loss at startup."""
    cdef uint64_t first_kept = m.durable_offset + 1 if m.snapshot == NULL else m.snapshot.index
    m.last_index_before_damage = disk_last_index(m)
    while entries and disk_last_index(m) > first_kept:
        entries -= 1
        m.durable_entries.size -= 1
        blob_release(m.durable_entries.data[m.durable_entries.size].data)
    m.hard.commit = min(m.hard.commit, disk_last_index(m))
    return disk_last_index(m) < m.mark


cdef bint disk_is_blank(const Member* m) noexcept nogil:
    """Whether no vote and no entry is durable. For a voter, that means a lost disk."""
    return m.hard.founders <= FOUNDERS_LOST_DISK and disk_last_index(m) == 0


cdef void copy_entries(World* w, const Vec[Entry]* source, Vec[Entry]* into) noexcept nogil:
    cdef size_t i
    entries_release(into)
    for i in range(source.size):
        if not entries_push(into, &source.data[i]):
            w.no_memory = True


cdef void disk_save_copy(World* w, Member* m) noexcept nogil:
    """Back up the disk, replacing any earlier copy."""
    m.copied_hard_state = m.hard
    m.copied_offset = m.durable_offset
    m.copied_snapshot = m.snapshot
    copy_entries(w, &m.durable_entries, &m.copied_entries)


cdef void disk_restore_copy(World* w, Member* m) noexcept nogil:
    """Restores the copy that `disk_save_copy` made. The process must be stopped."""
    if m.durable_entries.size:
        m.term_before_restore = m.durable_entries.data[m.durable_entries.size - 1].term
        m.index_before_restore = disk_last_index(m)
    m.hard = m.copied_hard_state
    m.durable_offset = m.copied_offset
    m.snapshot = m.copied_snapshot
    copy_entries(w, &m.copied_entries, &m.durable_entries)
    m.mark = min(m.mark, disk_last_index(m))    # the copy has its own mark


cdef void disk_drop_log(Member* m, uint64_t index) noexcept nogil:
    """Drops the entries up to and including `index`."""
    cdef size_t i, gone
    if index <= m.durable_offset:
        return
    gone = min(<size_t>(index - m.durable_offset), m.durable_entries.size)
    for i in range(gone):
        blob_release(m.durable_entries.data[i].data)
    m.durable_entries.remove(0, gone)
    m.durable_offset += gone


cdef void disk_discard_writes(Member* m) noexcept nogil:
    """Discard a dead process's pending writes."""
    cdef size_t i
    for i in range(m.writes.size):
        entries_release(&m.writes.data[i].entries)
        messages_release(&m.writes.data[i].after_append)
    m.writes.clear()
    m.syncing = False
