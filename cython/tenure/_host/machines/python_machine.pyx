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

from tenure._core.blob cimport blob_release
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

cdef DumpChunks* dump_chunks_new() noexcept nogil:
    return <DumpChunks*>calloc(1, sizeof(DumpChunks))


cdef bint dump_chunks_add(DumpChunks* chunks, const char* bytes, size_t size) noexcept nogil:
    cdef uint64_t head = size
    cdef Vec[char] copy
    memset(&copy, 0, sizeof(copy))
    if not (
            copy.append(&head, 8) and copy.append(bytes, size) and chunks.data.reserve(chunks.data.size + 1)
            and chunks.sizes.push(copy.size)):
        copy.release()
        return False
    chunks.data.push(copy.data)
    return True


cdef void dump_chunks_free(DumpChunks* chunks) noexcept nogil:
    cdef size_t i
    if chunks != NULL:
        for i in range(chunks.data.size):
            free(chunks.data.data[i])
        chunks.data.release()
        chunks.sizes.release()
        free(chunks)


cdef int dump_read(void* dump, Vec[char]* out, size_t goal_bytes) noexcept nogil:
    cdef DumpChunks* chunks = <DumpChunks*>dump
    cdef uint64_t magic = DUMP_CHUNKS_MAGIC
    cdef size_t take
    if not out.reserve(out.size + goal_bytes + 8):
        return MACHINE_NO_MEMORY
    if not chunks.begun:
        out.put(&magic, 8)
        chunks.begun = True
    while goal_bytes and chunks.next_chunk < chunks.data.size:
        take = min(goal_bytes, chunks.sizes.data[chunks.next_chunk] - chunks.chunk_offset)
        out.put(chunks.data.data[chunks.next_chunk] + chunks.chunk_offset, take)
        goal_bytes -= take
        chunks.chunk_offset += take
        if chunks.chunk_offset == chunks.sizes.data[chunks.next_chunk]:
            free(chunks.data.data[chunks.next_chunk])
            chunks.data.data[chunks.next_chunk] = NULL
            chunks.next_chunk += 1
            chunks.chunk_offset = 0
    if out.failed:
        return MACHINE_NO_MEMORY
    return MACHINE_END if chunks.next_chunk == chunks.data.size else MACHINE_OK


cdef void dump_close(void* dump) noexcept nogil:
    dump_chunks_free(<DumpChunks*>dump)


cdef void* load_begin(void* self) noexcept nogil:
    return self


cdef int load_feed(void* load, const char* bytes, size_t size) noexcept nogil:
    return MACHINE_OK


cdef int load_end(void* load) noexcept nogil:
    return MACHINE_OK


cdef int load_adopt(void* self, void* load) noexcept nogil:
    return MACHINE_OK


cdef void no_op(void* self) noexcept nogil:
    pass


# A non-null dummy for `adapter.self` below. The real Python machine is not used, because no native thread may touch it.
cdef char placeholder = 0


cdef StateMachine python_machine_adapter() noexcept nogil:
    cdef StateMachine adapter
    memset(&adapter, 0, sizeof(adapter))
    adapter.self = &placeholder
    adapter.release = no_op
    adapter.dump_read = dump_read
    adapter.dump_close = dump_close
    adapter.load_begin = load_begin
    adapter.load_feed = load_feed
    adapter.load_end = load_end
    adapter.load_adopt = load_adopt
    adapter.load_close = no_op
    return adapter


# ---------------------------------------------------------------------------------------------------- batches

cdef ApplyBatch* batch_new(Member* m, int kind) noexcept nogil:
    cdef ApplyBatch* batch = <ApplyBatch*>calloc(1, sizeof(ApplyBatch))
    if batch != NULL:
        batch.kind = kind
        batch.generation = m.python.generation
    return batch


cdef bint enqueue_batch(Member* m, ApplyBatch* batch) noexcept nogil:
    if batch == NULL or queue_push(m.apply_queue, batch) != PUSHED:
        apply_batch_free(batch)
        return False
    wakeup_notify(m.apply_wakeup)
    return True


cdef void apply_batch_free(ApplyBatch* batch) noexcept nogil:
    if batch != NULL:
        entries_release(&batch.entries)
        blob_release(batch.message)
        free(batch)


cdef bint apply_queue_has_capacity(const Member* m) noexcept nogil:
    return queue_size(m.apply_queue) < queue_capacity(m.apply_queue)


cdef bint python_open(Member* m, uint64_t applied) noexcept nogil:
    m.python.dispatched_index = m.python.restore_index = applied
    m.python.leader_applied_index = m.raft.log.committed
    return python_on_append(m, m.raft.log.entries.data, m.raft.log.entries.size)


cdef bint python_on_append(Member* m, const Entry* entries, size_t count) noexcept nogil:
    return skip_entries_collect(m, entries, count) and code_notes_collect(m, entries, count)


cdef bint fill_batch(Member* m, ApplyBatch* batch, uint64_t last) noexcept nogil:
    """Add to `batch` the entries up to `last` that the machine has not been given. Returns False if out of memory.

    Stops early when the batch is full, or at a command that may yet be skipped.
    """
    cdef size_t bytes = 0
    cdef Entry entry
    cdef int result
    while m.python.dispatched_index < last and batch.entries.size < BATCH_MAX_ENTRIES and bytes < BATCH_MAX_BYTES:
        result = skip_decision(m, m.python.dispatched_index + 1)
        if result == DECISION_PENDING:
            break
        entry = m.raft.log.entries.data[m.python.dispatched_index - m.raft.log.offset]
        if result == DECISION_SKIP and entry.kind == ENTRY_NORMAL:
            entry.data = NULL
        if not entries_push(&batch.entries, &entry):
            return False
        bytes += entry_bytes(&entry)
        m.python.dispatched_index += 1
    return True


cdef bint queue_restore(Member* m) noexcept nogil:
    """Queue the request to restore a snapshot. Returns False if it cannot be queued yet."""
    cdef ApplyBatch* batch
    if not apply_queue_has_capacity(m):
        return False
    batch = batch_new(m, BATCH_RESTORE)
    if batch != NULL:
        batch.index = m.python.restore_index
        batch.term = m.python.restore_term
        batch.is_rollback = m.python.is_rolling_back
    m.python.restoring = not enqueue_batch(m, batch)
    return not m.python.restoring


cdef int python_dispatch(Member* m) noexcept nogil:
    cdef uint64_t last = m.raft.log.applied
    cdef ApplyBatch* batch
    if m.to_apply.size > m.apply_head and not m.python.dump_after_rollback:
        last = max(last, m.to_apply.data[m.to_apply.size - 1].index)
    if m.python.restoring and not queue_restore(m):
        return OK
    while m.python.dispatched_index < last and apply_queue_has_capacity(m):
        if m.python.dispatched_index < m.raft.log.offset:
            return ERR_INVARIANT
        batch = batch_new(m, BATCH_ENTRIES)
        if batch == NULL or not fill_batch(m, batch, last):
            apply_batch_free(batch)
            return ERR_MEMORY
        if batch.entries.size == 0:
            apply_batch_free(batch)
            break
        if not enqueue_batch(m, batch):
            return ERR_MEMORY
    return OK


cdef bint python_request_dump(Member* m) noexcept nogil:
    m.python.dumping = (
        m.python.dispatched_index >= m.raft.log.applied and apply_queue_has_capacity(m)
        and enqueue_batch(m, batch_new(m, BATCH_DUMP)))
    return m.python.dumping


# ------------------------------------------------------------------------------------------------------- restores

cdef void begin_restore(Member* m, uint64_t index, uint64_t term, bint back) noexcept nogil:
    m.python.generation += 1
    m.python.restoring = True
    m.python.is_rolling_back = back
    m.python.is_stuck = False
    m.python.restore_index = m.python.dispatched_index = index
    m.python.restore_term = term
    # cancel log compaction until the next snapshot: the entries after `index` must be replayed
    m.snapshots.compact_to = 0
    if m.python.dumping:            # the restore cancels the pending request for a snapshot
        m.python.dumping = m.snapshots.running = False


cdef void python_install_snapshot(Member* m, const Snapshot* snapshot) noexcept nogil:
    begin_restore(m, snapshot.index, snapshot.term, False)
    m.python.raised_index = 0
    m.python.catch_up_index = max(m.python.catch_up_index, snapshot.index)


cdef void python_roll_back(Member* m, int64_t now_ns) noexcept nogil:
    """Rolls the machine back to this member's last snapshot, and replays the later entries."""
    raft_suspend_lease(m.raft, now_ns)      # stop lease reads before the machine's thread can begin the rollback
    m.python.catch_up_index = max(m.python.catch_up_index, m.raft.log.applied)
    begin_restore(m, m.snapshots.latest.index, m.snapshots.latest.term, True)


cdef void python_abandon_state(Member* m, int64_t now_ns) noexcept nogil:
    """Call when a command raised halfway, and the machine cannot roll back because it takes no snapshots. Suspends the
    lease; the machine's state is never read again.
    """
    raft_suspend_lease(m.raft, now_ns)
    m.python.catch_up_index = UINT64_MAX


cdef void python_on_applied(Member* m, uint64_t index, int64_t now_ns) noexcept nogil:
    if m.python.catch_up_index == 0 or index < m.python.catch_up_index:
        return
    m.python.catch_up_index = 0
    applied_publish(m.applied, m.raft.log.applied)
    if m.raft.lease_suspended and m.raft.failed == OK:
        raft_resume_lease(m.raft, now_ns)
