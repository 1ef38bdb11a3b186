"""Simulates how a host handles snapshots. A snapshot is dumped between two entries, and becomes durable a while later. Then the
host reports it to the core, which may send it to members that need compacted entries. The receiving host holds back the core's
message until the file has arrived, is durable and is loaded. Only then does its core step the message. A sender that sees no
progress starts again.

A snapshot's index determines its contents, so the world keeps one copy for all members. If two members' snapshots of one index
differ, the members have diverged, which is a violation. Unreferenced snapshots are dropped, except for the latest
`MIN_KEPT_SNAPSHOTS`. A message that names a dropped snapshot counts as lost.
"""

from libc.stdint cimport int64_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcmp, memcpy

from tenure._core.blob cimport Blob, blob_release
from tenure._dev.proof.monitor cimport monitor_install, record_violation
from tenure._dev.proof.raft.compiled cimport log_term, progress_of, raft_compact, raft_record_snapshot, raft_report_snapshot
from tenure._dev.proof.raft.state cimport SNAPSHOT, Progress
from tenure._dev.proof.raft.types cimport OK, Configuration, Message, Snapshot, entries_release
from tenure._dev.proof.world cimport (
    COUNT_SNAPSHOTS, COUNT_SNAPSHOTS_INSTALLED, EV_SNAPSHOT_RECEIVED, EV_SNAPSHOT_TIMEOUT, EV_SNAPSHOT_WRITTEN,
    INPUT_COMPACT, INPUT_NOTE_SNAPSHOT, INPUT_REPORT_SNAPSHOT, VIOLATION_LOG_ORDER, VIOLATION_STATE_MACHINE, Event, Member,
    StoredSnapshot, World, count, random_between, world_record_input, world_schedule,
)

cdef enum:
    MIN_KEPT_SNAPSHOTS = 32  # the latest snapshots, which are kept even if unreferenced


cdef StoredSnapshot* find_snapshot(World* w, uint64_t index) noexcept nogil:
    cdef size_t i
    for i in range(w.snapshots.size):
        if w.snapshots.data[w.snapshots.size - 1 - i].index == index:
            return w.snapshots.data[w.snapshots.size - 1 - i]
    return NULL


cdef bint is_snapshot_referenced(const World* w, const StoredSnapshot* snapshot) noexcept nogil:
    cdef int at
    cdef size_t i
    for at in range(w.count):
        if snapshot in (
                w.members[at].snapshot, w.members[at].incoming_snapshot, w.members[at].dumping_snapshot,
                w.members[at].copied_snapshot):
            return True
        for i in range(w.members[at].writes.size):
            if w.members[at].writes.data[i].snapshot == snapshot:
                return True
    return False


cdef void prune_snapshots(World* w) noexcept nogil:
    cdef size_t i, kept = 0
    if w.snapshots.size < 2 * MIN_KEPT_SNAPSHOTS:
        return
    for i in range(w.snapshots.size):
        if i + MIN_KEPT_SNAPSHOTS >= w.snapshots.size or is_snapshot_referenced(w, w.snapshots.data[i]):
            w.snapshots.data[kept] = w.snapshots.data[i]
            kept += 1
        else:
            blob_release(w.snapshots.data[i].data)
            free(w.snapshots.data[i])
    w.snapshots.size = kept


cdef StoredSnapshot* intern_snapshot(World* w, Member* m, Blob* data, uint64_t term) noexcept nogil:
    """Return the world's shared copy of the snapshot that this member dumped. Takes over the reference to `data`."""
    cdef StoredSnapshot* stored = find_snapshot(w, m.applied)
    if stored != NULL:
        if stored.term != term or (w.machines.context == NULL and (
                stored.data.size != data.size or memcmp(stored.data.bytes(), data.bytes(), data.size) != 0)):
            record_violation(w, VIOLATION_STATE_MACHINE, m, 0, m.applied, term)
        blob_release(data)
        return stored
    prune_snapshots(w)
    stored = <StoredSnapshot*>calloc(1, sizeof(StoredSnapshot))
    if stored == NULL or not w.snapshots.push(stored):
        free(stored)
        blob_release(data)
        w.no_memory = True
        return NULL
    stored.index = m.applied
    stored.term = term
    stored.data = data
    memcpy(&stored.configuration, &m.raft.configuration, sizeof(Configuration))
    return stored


cdef void snapshots_after_apply(World* w, Member* m) noexcept nogil:
    """Starts a snapshot if one is due."""
    cdef uint64_t last = 0 if m.snapshot == NULL else m.snapshot.index, term
    cdef Event* event
    cdef Blob* data
    if w.profile.snapshot_every == 0 or m.dumping_snapshot != NULL or m.applied < last + <uint64_t>w.profile.snapshot_every:
        return
    if not machine_can_dump(w) or not log_term(&m.raft.log, m.applied, &term):
        return
    data = machine_dump(w, m)
    if data == NULL:
        w.no_memory = True
        return
    m.dumping_snapshot = intern_snapshot(w, m, data, term)
    if m.dumping_snapshot == NULL:
        return
    event = world_schedule(w, w.now_ns + 4 * draw_sync_duration_ns(w, m), EV_SNAPSHOT_WRITTEN, m.at)
    event.incarnation = m.incarnation
    event.a = <int64_t>m.applied


cdef void snapshots_on_written(World* w, Member* m, uint64_t index) noexcept nogil:
    cdef StoredSnapshot* stored = m.dumping_snapshot
    cdef uint64_t behind
    m.dumping_snapshot = NULL
    if stored == NULL or (m.snapshot != NULL and m.snapshot.index >= index):
        return      # an installed snapshot overtook this one
    if raft_record_snapshot(m.raft, index, &stored.configuration) != OK:
        return
    world_record_input(w, INPUT_NOTE_SNAPSHOT, m, <int64_t>index, 0)
    count(w, COUNT_SNAPSHOTS)
    m.snapshot = stored
    if index <= <uint64_t>w.profile.snapshot_trailing:
        return
    behind = index - <uint64_t>w.profile.snapshot_trailing
    if raft_compact(m.raft, behind) == OK:
        world_record_input(w, INPUT_COMPACT, m, <int64_t>behind, 0)
    disk_drop_log(m, behind)


cdef void snapshots_on_sent(World* w, Member* m, const Message* message) noexcept nogil:
    cdef Event* event = world_schedule(w, w.now_ns + w.profile.snapshot_patience_ns, EV_SNAPSHOT_TIMEOUT, m.at)
    event.incarnation = m.incarnation
    event.a = <int64_t>message.to
    event.b = <int64_t>message.snapshot.index


cdef bint snapshots_begin_transfer(World* w, Member* m, Event* event) noexcept nogil:
    """Delay a snapshot message for the file transfer, taking ownership of it."""
    cdef int64_t wait
    cdef Event* later
    cdef Message* message = event.message
    if message.snapshot == NULL or find_snapshot(w, message.snapshot.index) == NULL:
        return False
    wait = random_between(&m.rng, w.profile.snapshot_transfer_min_ns, w.profile.snapshot_transfer_max_ns)
    event.message = NULL
    later = world_schedule(w, w.now_ns + wait, EV_SNAPSHOT_RECEIVED, m.at)
    later.incarnation = m.incarnation
    later.message = message
    later.a = event.a
    return True


cdef void snapshots_on_received(World* w, Member* m, const Message* message) noexcept nogil:
    """Call before passing the message to the core."""
    m.incoming_snapshot = find_snapshot(w, message.snapshot.index)


cdef StoredSnapshot* snapshots_adopt(World* w, Member* m, const Snapshot* snapshot) noexcept nogil:
    """Load the snapshot into the state machine; null if there is no such file.

    The snapshot includes the committed entries that were not applied yet.
    """
    cdef StoredSnapshot* stored = find_snapshot(w, snapshot.index)
    if stored == NULL or stored.term != snapshot.term:
        record_violation(w, VIOLATION_LOG_ORDER, m, 0, snapshot.index, snapshot.term)
        return NULL
    if not machine_load(w, m, stored.data):
        w.no_memory = True
        return NULL
    count(w, COUNT_SNAPSHOTS_INSTALLED)
    entries_release(&m.apply_queue)
    m.applied = snapshot.index
    monitor_install(w, m, snapshot)
    answer_lost_proposals(w, m, snapshot.index)
    m.incoming_snapshot = NULL
    return stored


cdef void snapshots_on_timeout(World* w, Member* m, uint64_t peer, uint64_t index, int64_t now_ns) noexcept nogil:
    cdef Progress* p = progress_of(m.raft, peer)
    if p == NULL or p.state != SNAPSHOT or p.pending_snapshot != index:
        return
    world_record_input(w, INPUT_REPORT_SNAPSHOT, m, <int64_t>peer, 0)
    raft_report_snapshot(m.raft, peer, False, now_ns)
