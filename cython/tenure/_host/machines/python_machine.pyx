"""The loop's side of a state machine that is written in Python.

The machine's thread pulls batches in order and submits their results; the loop never waits for that thread. A batch holds
committed entries, asks for a snapshot, or names a snapshot to restore. Each restore begins a new *generation*, which
invalidates all earlier batches and their results.

    handed = the index of the last entry given to the machine's thread;  log.offset <= handed
    behind = the index that the machine must reach before it may be read; 0 = the machine is up to date

While the machine is behind, this member has no lease and answers no reads. That happens during a rollback
(skipped_commands.pyx) and while it restores another member's snapshot. A machine without snapshots cannot roll back, so
it is abandoned after a half-applied command.

Entries are handed out straight from the log, which keeps them until a later snapshot covers them. An entry is held back
until it is decided whether its command is skipped.
"""

from libc.stdint cimport UINT64_MAX, int64_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memset

from tenure._core.compiled cimport (
    MACHINE_END, MACHINE_NO_MEMORY, MACHINE_OK, PUSHED, StateMachine, applied_publish, queue_capacity, queue_push,
    queue_size, wakeup_notify,
)
from tenure._core.vec cimport Vec
from tenure._host.state.compiled cimport BATCH_DUMP, BATCH_ENTRIES, BATCH_RESTORE, ApplyBatch, Member
from tenure._raft.compiled cimport raft_resume_lease, raft_suspend_lease
from tenure._raft.types cimport (
    ENTRY_NORMAL, ERR_INVARIANT, ERR_MEMORY, OK, Entry, Snapshot, entries_push, entries_release, entry_bytes,
)

cdef enum:
    BATCH_MAX_ENTRIES = 1024
    # Limits a batch's size, because its entries are copied for Python. The last entry may exceed the limit.
    BATCH_MAX_BYTES = 1 << 20


# ------------------------------------------------------------------------------------------------------ dumps and loads

cdef Pieces* pieces_new() noexcept nogil:
    return <Pieces*>calloc(1, sizeof(Pieces))


cdef bint pieces_add(Pieces* pieces, const char* bytes, size_t size) noexcept nogil:
    cdef uint64_t head = size
    cdef Vec[char] copy
    memset(&copy, 0, sizeof(copy))
    if not (
            copy.append(&head, 8) and copy.append(bytes, size) and pieces.data.reserve(pieces.data.size + 1)
            and pieces.sizes.push(copy.size)):
        copy.release()
        return False
    pieces.data.push(copy.data)
    return True


cdef void pieces_free(Pieces* pieces) noexcept nogil:
    cdef size_t i
    if pieces != NULL:
        for i in range(pieces.data.size):
            free(pieces.data.data[i])
        pieces.data.release()
        pieces.sizes.release()
        free(pieces)


cdef int dump_read(void* dump, Vec[char]* out, size_t goal_bytes) noexcept nogil:
    cdef Pieces* pieces = <Pieces*>dump
    cdef uint64_t magic = PIECES_MAGIC
    cdef size_t take
    if not out.reserve(out.size + goal_bytes + 8):
        return MACHINE_NO_MEMORY
    if not pieces.begun:
        out.put(&magic, 8)
        pieces.begun = True
    while goal_bytes and pieces.next < pieces.data.size:
        take = min(goal_bytes, pieces.sizes.data[pieces.next] - pieces.at)
        out.put(pieces.data.data[pieces.next] + pieces.at, take)
        goal_bytes -= take
        pieces.at += take
        if pieces.at == pieces.sizes.data[pieces.next]:
            free(pieces.data.data[pieces.next])
            pieces.data.data[pieces.next] = NULL
            pieces.next += 1
            pieces.at = 0
    if out.failed:
        return MACHINE_NO_MEMORY
    return MACHINE_END if pieces.next == pieces.data.size else MACHINE_OK


cdef void dump_close(void* dump) noexcept nogil:
    pieces_free(<Pieces*>dump)


cdef void* load_begin(void* self) noexcept nogil:
    return self


cdef int load_feed(void* load, const char* bytes, size_t size) noexcept nogil:
    return MACHINE_OK


cdef int load_end(void* load) noexcept nogil:
    return MACHINE_OK


cdef int load_adopt(void* self, void* load) noexcept nogil:
    return MACHINE_OK


cdef void nothing(void* self) noexcept nogil:
    pass


# A non-null dummy for `face.self` below. The real Python machine is not used, because no native thread may touch it.
cdef char placeholder = 0


cdef StateMachine python_face() noexcept nogil:
    cdef StateMachine face
    memset(&face, 0, sizeof(face))
    face.self = &placeholder
    face.release = nothing
    face.dump_read = dump_read
    face.dump_close = dump_close
    face.load_begin = load_begin
    face.load_feed = load_feed
    face.load_end = load_end
    face.load_adopt = load_adopt
    face.load_close = nothing
    return face


# ---------------------------------------------------------------------------------------------------- batches

cdef ApplyBatch* batch_new(Member* m, int kind) noexcept nogil:
    cdef ApplyBatch* batch = <ApplyBatch*>calloc(1, sizeof(ApplyBatch))
    if batch != NULL:
        batch.kind = kind
        batch.generation = m.python.generation
    return batch


cdef bint push(Member* m, ApplyBatch* batch) noexcept nogil:
    if batch == NULL or queue_push(m.apply_queue, batch) != PUSHED:
        apply_batch_free(batch)
        return False
    wakeup_notify(m.apply_wakeup)
    return True


cdef void apply_batch_free(ApplyBatch* batch) noexcept nogil:
    if batch != NULL:
        entries_release(&batch.entries)
        free(batch)


cdef bint has_capacity(const Member* m) noexcept nogil:
    return queue_size(m.apply_queue) < queue_capacity(m.apply_queue)


cdef bint python_open(Member* m, uint64_t applied, uint64_t passed) noexcept nogil:
    m.python.handed = m.python.restore_index = applied
    m.python.passed = passed
    return python_appended(m, m.raft.log.entries.data, m.raft.log.entries.size)


cdef bint python_appended(Member* m, const Entry* entries, size_t count) noexcept nogil:
    return skip_entries_note(m, entries, count) and code_notes_collect(m, entries, count)


cdef bint fill(Member* m, ApplyBatch* batch, uint64_t last) noexcept nogil:
    """Add to `batch` the entries up to `last` that the machine has not been given. Returns False if out of memory.

    Stops early when the batch is full, or at a command that may yet be skipped.
    """
    cdef size_t bytes = 0
    cdef Entry entry
    cdef int result
    while m.python.handed < last and batch.entries.size < BATCH_MAX_ENTRIES and bytes < BATCH_MAX_BYTES:
        result = skip_decision(m, m.python.handed + 1)
        if result == DECISION_PENDING:
            break
        entry = m.raft.log.entries.data[m.python.handed - m.raft.log.offset]
        if result == DECISION_SKIP and entry.kind == ENTRY_NORMAL:
            entry.data = NULL
        if not entries_push(&batch.entries, &entry):
            return False
        bytes += entry_bytes(&entry)
        m.python.handed += 1
    return True


cdef bint hand_snapshot(Member* m) noexcept nogil:
    """Queue the request to restore a snapshot. Returns False if it cannot be queued yet."""
    cdef ApplyBatch* batch
    if not has_capacity(m):
        return False
    batch = batch_new(m, BATCH_RESTORE)
    if batch != NULL:
        batch.index = m.python.restore_index
        batch.term = m.python.restore_term
        batch.back = m.python.going_back
    m.python.restoring = not push(m, batch)
    return not m.python.restoring


cdef int python_hand(Member* m) noexcept nogil:
    cdef uint64_t last = m.raft.log.applied
    cdef ApplyBatch* batch
    if m.to_apply.size > m.apply_head and not m.python.dump_after_rollback:
        last = max(last, m.to_apply.data[m.to_apply.size - 1].index)
    if m.python.restoring and not hand_snapshot(m):
        return OK
    while m.python.handed < last and has_capacity(m):
        if m.python.handed < m.raft.log.offset:
            return ERR_INVARIANT
        batch = batch_new(m, BATCH_ENTRIES)
        if batch == NULL or not fill(m, batch, last):
            apply_batch_free(batch)
            return ERR_MEMORY
        if batch.entries.size == 0:
            apply_batch_free(batch)
            break
        if not push(m, batch):
            return ERR_MEMORY
    return OK


cdef bint python_ask_dump(Member* m) noexcept nogil:
    m.python.dumping = m.python.handed >= m.raft.log.applied and has_capacity(m) and push(m, batch_new(m, BATCH_DUMP))
    return m.python.dumping


# ------------------------------------------------------------------------------------------------------- restores

cdef void begin_generation(Member* m, uint64_t index, uint64_t term, bint back) noexcept nogil:
    m.python.generation += 1
    m.python.restoring = True
    m.python.going_back = back
    m.python.restore_index = m.python.handed = index
    m.python.restore_term = term
    # cancel log compaction until the next snapshot: the entries after `index` must be replayed
    m.snapshots.compact_to = 0
    if m.python.dumping:            # the restore cancels the pending request for a snapshot
        m.python.dumping = m.snapshots.running = False


cdef void python_install(Member* m, const Snapshot* snapshot) noexcept nogil:
    begin_generation(m, snapshot.index, snapshot.term, False)
    m.python.raised = 0
    m.python.behind = max(m.python.behind, snapshot.index)


cdef void python_go_back(Member* m, int64_t now_ns) noexcept nogil:
    """Rolls the machine back to this member's last snapshot, and replays the later entries."""
    raft_suspend_lease(m.raft, now_ns)      # stop lease reads before the machine's thread can begin the rollback
    m.python.behind = max(m.python.behind, m.raft.log.applied)
    begin_generation(m, m.snapshots.latest.index, m.snapshots.latest.term, True)


cdef void python_give_up(Member* m, int64_t now_ns) noexcept nogil:
    """Call when a command raised halfway, and the machine cannot roll back because it takes no snapshots. Suspends the
    lease; the machine's state is never read again.
    """
    raft_suspend_lease(m.raft, now_ns)
    m.python.behind = UINT64_MAX


cdef void python_caught_up(Member* m, uint64_t index, int64_t now_ns) noexcept nogil:
    if m.python.behind == 0 or index < m.python.behind:
        return
    m.python.behind = 0
    applied_publish(m.applied, m.raft.log.applied)
    if m.raft.lease_suspended and m.raft.failed == OK:
        raft_resume_lease(m.raft, now_ns)
