"""`MachineEdge`: how the thread of a Python state machine gets work from the host and reports the results.

A *batch* holds committed entries, asks for a snapshot (a *dump*), or names a snapshot to restore. A snapshot consists of
*pieces*, the byte strings that the machine gave for the dump.

One thread takes a batch, applies it and reports, in that order. Each restore of a snapshot begins a new *generation*
(_host/machines/python_machine.pyx). A report belongs to the generation of the last batch taken, and the loop ignores reports of
older generations. Only `next_work` waits for the loop; other calls wait only while the loop's request queue is full.
"""

cimport cython
from cpython.bytes cimport PyBytes_AsString, PyBytes_FromStringAndSize, PyBytes_Size
from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.stdlib cimport calloc
from libc.string cimport memcpy, memset

from tenure._core.blob cimport Blob, blob_new
from tenure._core.compiled cimport PUSH_CLOSED, PUSH_FULL, PushResult, clock_monotonic_ns, wakeup_wait
from tenure._host.compiled cimport (
    AWAITS_CHECK, DUMP_AFTER_ROLLBACK, FROM_ENVIRONMENT, PASSED_CHECK, SUBMIT_APPLIED, SUBMIT_CHECKED, SUBMIT_DUMPED,
    SUBMIT_FAIL, SUBMIT_HASHED, SUBMIT_MESSAGE, SUBMIT_RAISED, SUBMIT_REPLACED, Submission, host_submit_report, submission_free,
)
from tenure._host.machines.compiled cimport DUMP_CHUNKS_MAGIC, apply_batch_free, code_note_add, dump_chunks_add, dump_chunks_new
from tenure._host.state.compiled cimport (
    BATCH_DUMP, BATCH_ENTRIES, BATCH_MESSAGE, BATCH_RESTORE, BATCH_STUCK, OUTCOME_NO_ANSWER, OUTCOME_OK, OUTCOME_REFUSED,
    ApplyBatch, ApplyResult, MachineSettings,
)
from tenure._host.state.gauges cimport gauge_get, gauge_set
from tenure._raft.compiled cimport log_term, raft_last_index
from tenure._raft.types cimport Entry, entry_bytes
from tenure._storage.compiled cimport (
    STORAGE_OK, SnapshotName, StorageError, snapshot_open, snapshot_read, snapshot_source_close, storage_exception,
)

from tenure.errors import InvalidArgument

cdef enum:
    # `gather` stops joining batches once their commands reach this size, since the commands are copied for Python
    MAX_GATHERED_BYTES = 1 << 20

ENTRIES, DUMP, RESTORE = 0, int(BATCH_DUMP), int(BATCH_RESTORE)
MESSAGE, STUCK = int(BATCH_MESSAGE), int(BATCH_STUCK)


cdef object foreign_snapshot_error():
    return InvalidArgument("state_machine: the directory holds the state of another kind of machine", field="state_machine")


@cython.final
cdef class SnapshotPieces:
    """Iterates over a snapshot file lazily, and yields the same pieces that the machine gave when it was dumped.

    Raises a StorageError for a file that is damaged or gone, and InvalidArgument for a file from another kind of machine.
    """

    def __cinit__(self, MachineEdge edge not None, uint64_t index, uint64_t term):
        cdef SnapshotName name
        cdef StorageError error
        cdef uint64_t magic = 0
        cdef bytes head
        memset(&error, 0, sizeof(error))
        name.index = index
        name.term = term
        with nogil:
            self.source = snapshot_open(&edge.directory, edge.core.member.group, &name, &error)
        if self.source == NULL:
            raise storage_exception(&error)
        head = self.take(8)
        if head is not None:
            memcpy(&magic, <const char*>head, 8)
        if magic != DUMP_CHUNKS_MAGIC:
            raise foreign_snapshot_error()

    def __dealloc__(self):
        if self.source != NULL:
            snapshot_source_close(self.source)
        self.chunk.release()

    def __iter__(self):
        return self

    def __next__(self) -> bytes:
        cdef uint64_t size = 0
        cdef bytes piece, head = self.take(8)
        if head is None:
            raise StopIteration
        memcpy(&size, <const char*>head, 8)
        piece = self.take(size) if size else b""
        if piece is None:
            raise foreign_snapshot_error()
        return piece

    cdef bytes take(self, uint64_t size):
        """Read the next `size` bytes, where `size` is at least 1. Returns None if fewer bytes are left."""
        cdef bytes taken = None
        cdef char* into = NULL
        cdef uint64_t got = 0, part
        cdef int code
        while got < size or taken is None:
            if self.at == self.chunk.size:
                if self.source == NULL:
                    return None
                with nogil:
                    code = snapshot_read(self.source, &self.chunk)
                if code != STORAGE_OK:
                    raise storage_exception(&self.source.error)
                self.at = 0
                if self.chunk.size == 0:
                    snapshot_source_close(self.source)
                    self.source = NULL
                    return None
            if taken is None:
                taken = PyBytes_FromStringAndSize(NULL, size)
                into = taken
            part = min(size - got, <uint64_t>(self.chunk.size - self.at))
            memcpy(into + got, self.chunk.data + self.at, part)
            self.at += part
            got += part
        return taken


cdef Blob* blob_or_null(object data) noexcept:
    """Copy `data` into a new blob. Null if `data` is not bytes, has 4 GiB or more, or memory runs out."""
    if not isinstance(data, bytes) or PyBytes_Size(data) > 0xFFFFFFF0:
        return NULL
    return blob_new(PyBytes_AsString(data), <uint32_t>PyBytes_Size(data))


cdef size_t append_entries(const ApplyBatch* batch, list entries) except? 0:
    """Append the batch's entries to `entries` as tuples. Returns the total size of their commands."""
    cdef const Entry* entry
    cdef size_t i, size = 0
    for i in range(batch.entries.size):
        entry = &batch.entries.data[i]
        size += entry_bytes(entry)
        entries.append((
            entry.index, entry.term, entry.kind,
            None if entry.data == NULL else PyBytes_FromStringAndSize(entry.data.bytes(), entry.data.size),
        ))
    return size


@cython.final
cdef class MachineEdge:
    """The interface through which the thread of a Python state machine takes work from a host and reports results."""

    def __cinit__(self, HostCore core not None):
        """Connect to the host `core`, which must not have been started yet."""
        self.core = core
        self.directory = core.host.directory[0]
        self.first_index = core.member.snapshots.latest.index
        self.first_term = core.member.snapshots.latest.term
        self.last_index = raft_last_index(core.member.raft)

    def __dealloc__(self):
        apply_batch_free(self.ahead)

    def first_pieces(self) -> SnapshotPieces:
        """Return an iterator over the snapshot at `first_index`, which this member starts from."""
        return SnapshotPieces(self, self.first_index, self.first_term)

    # ---- before the host starts

    def term_at(self, uint64_t index) -> int:
        """Return the term of the log's entry at `index`; 0 if it has none."""
        cdef uint64_t term = 0
        return term if log_term(&self.core.member.raft.log, index, &term) else 0

    def configure(
            self, *, uint64_t fingerprint, uint64_t skip_up_to, uint64_t start_index, int64_t backlog_limit_ns,
            bint is_object) -> None:
        """Set the fields of `MachineSettings` (_host/state/member_state.pxd)."""
        self.core.member.python.settings = MachineSettings(
            fingerprint, skip_up_to, start_index, backlog_limit_ns, is_object)

    def remember(self, uint64_t passed, uint64_t term, uint64_t fingerprint) -> None:
        """Restore state kept outside the log: an index that a leader has applied, and one term's code fingerprint."""
        self.core.member.python.leader_applied_index = max(
            self.core.member.python.leader_applied_index, min(passed, self.last_index))
        if fingerprint != 0 and not code_note_add(self.core.member, term, fingerprint):
            raise MemoryError("cannot allocate memory for a member")

    # ---- taking work

    @property
    def passed(self) -> int:
        """The highest index that a leader is known to have applied or skipped."""
        return gauge_get(&self.core.member.python.leader_applied_index)

    @property
    def first_leader_term(self) -> int:
        """The term of the first leader that this process has known; 0 if none yet."""
        return gauge_get(&self.core.member.python.first_term)

    @property
    def leader(self) -> int:
        """The id of the leader, as far as this member knows; 0 if none."""
        return gauge_get(&self.core.member.gauges.leader)

    @property
    def log_end(self) -> int:
        """The index of the newest entry in the log."""
        return gauge_get(&self.core.member.gauges.last_index)

    cdef ApplyBatch* pop(self) noexcept:
        """Return the next batch, or null.

        After the machine has raised an exception, batches are dropped until the restore of a snapshot begins a new
        generation.
        """
        cdef ApplyBatch* batch
        while True:
            batch = self.ahead if self.ahead != NULL else <ApplyBatch*>self.core.pop(&self.core.host.shared.applies)
            self.ahead = NULL
            if batch == NULL or batch.generation != self.generation or not self.raised or batch.kind >= BATCH_MESSAGE:
                return batch
            apply_batch_free(batch)

    cdef int gather(self, ApplyBatch* batch, list entries, size_t enough) except -1:
        """Append the entries of `batch`, then those of the next queued batches, until `entries` has `enough` items."""
        cdef size_t size = append_entries(batch, entries)
        while <size_t>len(entries) < enough and size < MAX_GATHERED_BYTES:
            self.ahead = self.pop()
            if self.ahead == NULL or self.ahead.kind != BATCH_ENTRIES or self.ahead.generation != self.generation:
                break
            size += append_entries(self.ahead, entries)
            apply_batch_free(self.ahead)
            self.ahead = NULL
        return 0

    def next_work(self, int64_t deadline_ns, size_t enough=1) -> tuple | None:
        """Wait for the next batch, and return (kind, argument); None when the deadline passed or the host closed.

        The argument depends on the kind:
        ENTRIES: [(index, term, kind, command), ...], committed and not handed out yet; a command of None is skipped.
            Batches that have piled up are joined until there are `enough` entries.
        DUMP: None. The machine is to take a snapshot, and pass it to `dumped`.
        RESTORE: (index, term, whether the restore is a rollback) of the snapshot to restore. Index 0: the initial state.
        MESSAGE: (the id of the member that called `send`, its message).
        STUCK: the index of a command that has raised here, although a leader has applied it. No further entries come
            until the machine calls `went_wrong` or `fail`, or must restore a snapshot.
        """
        cdef ApplyBatch* batch = self.pop()
        cdef list entries = []
        if batch == NULL:
            with nogil:
                wakeup_wait(&self.core.host.shared.applies_wakeup, deadline_ns)
            batch = self.pop()
            if batch == NULL:
                return None
        try:
            if batch.kind == BATCH_MESSAGE:
                return MESSAGE, (batch.sender, PyBytes_FromStringAndSize(batch.message.bytes(), batch.message.size))
            if batch.kind == BATCH_STUCK:
                return STUCK, batch.index
            if batch.generation != self.generation:
                self.generation = batch.generation
                self.raised = False
            if batch.kind == BATCH_DUMP:
                return DUMP, None
            if batch.kind == BATCH_RESTORE:
                return RESTORE, (batch.index, batch.term, bool(batch.is_rollback))
            self.gather(batch, entries, enough)
            return ENTRIES, entries
        finally:
            apply_batch_free(batch)

    def pieces(self, uint64_t index, uint64_t term) -> SnapshotPieces:
        """Return an iterator over a snapshot's contents. `index` and `term` come from a RESTORE of `next_work`."""
        return SnapshotPieces(self, index, term)

    def begin_call(self, uint64_t index, int64_t limit_ns) -> None:
        """Note that `apply` is being called for the commands from `index` on.

        If the call takes longer than `limit_ns`, the loop considers the call hung.
        """
        gauge_set(&self.core.member.python.call_index, index)
        gauge_set(&self.core.member.python.call_due_ns, clock_monotonic_ns() + limit_ns)

    def end_call(self) -> None:
        """Note that `apply` has returned or raised."""
        gauge_set(&self.core.member.python.call_due_ns, 0)

    # ---- reporting results

    cdef Submission* prepare(self, int kind, uint64_t argument) except NULL:
        cdef Submission* s = <Submission*>calloc(1, sizeof(Submission))
        if s == NULL:
            raise MemoryError("cannot allocate memory for a submission")
        s.kind = kind
        s.group = self.core.member.group
        s.argument = argument
        s.generation = self.generation
        return s

    cdef int submit(self, Submission* s) except -1:
        cdef PushResult result = host_submit_report(self.core.host, s)
        while result == PUSH_FULL:
            with nogil:
                wakeup_wait(&self.core.host.shared.applies_wakeup, clock_monotonic_ns() + 1_000_000)
            result = host_submit_report(self.core.host, s)
        if result == PUSH_CLOSED:
            submission_free(s)
        return 0

    def applied(self, uint64_t index, list results not None) -> None:
        """Report that everything up to `index` is applied.

        `results` has one item for each of the `len(results)` entries that end at `index`, in log order. An item is None,
        the answer as bytes, or a tuple that holds, as bytes, the reason why the machine refused the command. For any other
        item, or one that is too large, the command's caller learns that the answer is lost. The item of a skipped command
        describes its exception.
        """
        cdef tuple fixed = tuple(results)     # a copy, which other threads cannot change
        cdef Submission* s = self.prepare(SUBMIT_APPLIED, index)
        cdef Py_ssize_t i
        cdef bint refused
        try:
            s.results = <ApplyResult*>calloc(len(fixed) + 1, sizeof(ApplyResult))
            if s.results == NULL:
                raise MemoryError("cannot allocate memory for results")
            s.results_count = len(fixed)
            for i in range(len(fixed)):
                refused = isinstance(fixed[i], tuple)
                s.results[i].code = OUTCOME_REFUSED if refused else OUTCOME_OK
                if fixed[i] is not None:
                    s.results[i].value = blob_or_null(fixed[i][0] if refused else fixed[i])
                    if s.results[i].value == NULL:
                        s.results[i].code = OUTCOME_NO_ANSWER
        except BaseException:
            submission_free(s)
            raise
        self.submit(s)

    def went_wrong(self, uint64_t index, bint is_from_environment, bint wants_dump) -> None:
        """Report that the state machine raised an exception, which leaves its state unreliable.

        `index` is the index of the command that raised, or 0 if that may have been any of several commands.
        `is_from_environment` means that the exception may not be deterministic.
        `wants_dump` requests a snapshot after the rollback, to shorten the next rollback.
        """
        cdef Submission* s = self.prepare(SUBMIT_RAISED, index)
        s.flags = (FROM_ENVIRONMENT if is_from_environment else 0) | (DUMP_AFTER_ROLLBACK if wants_dump else 0)
        self.raised = True
        self.submit(s)

    def dumped(self, uint64_t index, list pieces, bint awaits_check=False) -> None:
        """Hand the host the snapshot that a DUMP of `next_work` asked for.

        `pieces` is the state with everything up to `index` applied, as byte strings, or None if the dump failed.
        With `awaits_check`, the snapshot is not written before `checked` allows it.
        """
        cdef Submission* s = self.prepare(SUBMIT_DUMPED, index)
        s.flags = AWAITS_CHECK if awaits_check else 0
        try:
            if pieces is not None:
                s.dump = dump_chunks_new()
                for piece in pieces:
                    if s.dump == NULL or not dump_chunks_add(s.dump, PyBytes_AsString(piece), PyBytes_Size(piece)):
                        raise MemoryError("cannot allocate memory for a snapshot")
        except BaseException:
            submission_free(s)
            raise
        self.submit(s)

    def checked(self, uint64_t index, bint is_sound, int64_t rest_ns) -> None:
        """Report whether the snapshot at `index` can be loaded, and how long the next one should wait. Thread-safe."""
        cdef Submission* s = self.prepare(SUBMIT_CHECKED, index)
        s.flags = PASSED_CHECK if is_sound else 0
        s.cooldown_ns = rest_ns
        self.submit(s)

    def hashed(self, uint64_t index, uint64_t state_hash) -> None:
        """Report the hash of the state at `index`."""
        cdef Submission* s = self.prepare(SUBMIT_HASHED, index)
        s.hash = state_hash
        self.submit(s)

    def send(self, uint64_t member, bytes message not None) -> None:
        """Send a message to another member's machine. It may be lost, but it does not arrive after later entries."""
        cdef Submission* s = self.prepare(SUBMIT_MESSAGE, member)
        s.payload = blob_or_null(message)
        if s.payload == NULL:
            submission_free(s)
        else:
            self.submit(s)

    def replaced(self) -> None:
        """Ask for a DUMP, even if the last snapshot has the same index. The request may be lost."""
        self.submit(self.prepare(SUBMIT_REPLACED, 0))

    def fail(self, int code) -> None:
        """Stop the member with the error `code`, because the machine cannot continue."""
        self.submit(self.prepare(SUBMIT_FAIL, code))
