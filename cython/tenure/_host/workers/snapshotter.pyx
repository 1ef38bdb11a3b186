"""The snapshot thread: writes a dump to a file while the loop keeps running, and reports when it is durable.

To *serve* a file is to read chunks of it for another member.

The loop calls `dump_begin` between two entries, which fixes the state to be dumped, and hands the dump over. From then on
only this thread reads and closes the dump, while the loop applies entries. So the loop never waits for a snapshot, and no
two threads share a dump.

When a snapshot is sent to another member, the sender's thread reads chunks of the file. The receiver's thread writes them,
verifies the whole file, builds the state separately from the machine, and makes the file durable. The loops carry the
chunks, and the receiver's loop adopts the state.

Jobs run one at a time, in order. A failed job leaves no file, except for a partly received one, which survives restarts
and is resumed. The loop decides whether a failure stops the member. A file is verified before it is first served, so that
the sender finds any damage, and can write a new snapshot. A served file stays open for a while, so a transfer survives the
file's deletion. The thread never touches a member, the log or a socket.
"""

from libc.stdint cimport int64_t, uint32_t
from libc.stdlib cimport free
from libc.string cimport memset
from libcpp.atomic cimport memory_order_acquire

from tenure._core.compiled cimport (
    MACHINE_END, MACHINE_MALFORMED, MACHINE_NO_MEMORY, MACHINE_OK, PUSHED, LoopWakeup, clock_monotonic_ns,
    loop_wakeup_notify, queue_pop_batch, queue_push, wakeup_notify, wakeup_wait,
)
from tenure._core.vec cimport Vec
from tenure._raft.types cimport entries_release
from tenure._storage.compiled cimport (
    STORAGE_CORRUPT, STORAGE_MEMORY, STORAGE_MISUSE, STORAGE_OK, Directory, ReceivedName, SnapshotFileId, SnapshotName,
    SnapshotSink, SnapshotSource, StorageError, directory_set_identity, disk_space_measure, file_enable_descriptor_wait,
    snapshot_append, snapshot_append_raw, snapshot_begin_receive, snapshot_create, snapshot_drop_received, snapshot_file_id,
    snapshot_finish, snapshot_list_received, snapshot_open, snapshot_open_received, snapshot_open_unpublished,
    snapshot_publish, snapshot_read, snapshot_read_raw, snapshot_remove_below, snapshot_sink_close, snapshot_sink_suspend,
    snapshot_source_close, storage_code_from_errno,
)

cdef enum:
    # Limits the jobs in flight, so that the `done` queue never overflows. Only jobs that return to the loop count.
    MAX_SNAPSHOT_JOBS = 1024
    CHUNK_BYTES = 256 << 10
    # a snapshot file that was opened for peers is closed once no peer has requested it for this long
    SERVED_IDLE_TIMEOUT_NS = 30_000_000_000

cdef struct ServedFile:
    uint32_t group
    SnapshotName name
    SnapshotSource* source
    SnapshotFileId file_id
    int64_t last_used_ns

cdef struct IncomingFile:
    uint32_t group
    ReceivedName received
    SnapshotSink* sink

cdef struct OpenFiles:
    # The files that the thread keeps open between jobs.
    Vec[ServedFile] served
    Vec[IncomingFile] incoming


cdef void snapshot_job_free(SnapshotJob* job) noexcept nogil:
    if job != NULL:
        if job.dump != NULL:
            job.machine.dump_close(job.dump)
        if job.load != NULL:
            job.machine.load_close(job.load)
        entries_release(&job.entries)
        job.chunk.release()
        free(job)


cdef bint is_stopping(Snapshotter* snapshotter) noexcept nogil:
    # acquire: pairs with the release store in `worker_stop`, so the jobs pushed before that store are visible
    return snapshotter.stopping.load(memory_order_acquire) != 0


cdef int write_chunks(Snapshotter* snapshotter, SnapshotJob* job, SnapshotSink* sink) noexcept nogil:
    cdef Vec[char] chunk
    cdef int code = MACHINE_OK
    memset(&chunk, 0, sizeof(chunk))
    while code == MACHINE_OK:
        if is_stopping(snapshotter):
            code = SNAPSHOT_STOPPED
            break
        chunk.clear()
        code = job.machine.dump_read(job.dump, &chunk, CHUNK_BYTES)
        if code == MACHINE_OK or code == MACHINE_END:
            job.bytes += chunk.size
            if snapshot_append(sink, chunk.data, chunk.size) != STORAGE_OK:
                code = sink.error.code
    chunk.release()
    # close the dump before the file is synced, so that the dump's memory can be freed without waiting for the disk
    job.machine.dump_close(job.dump)
    job.dump = NULL
    return STORAGE_OK if code == MACHINE_END else code


cdef int write_file(Snapshotter* snapshotter, SnapshotJob* job) noexcept nogil:
    cdef const Directory* directory = <const Directory*>snapshotter.directory
    cdef SnapshotSink* sink = snapshot_create(directory, job.group, &job.snapshot, &job.error)
    cdef int code
    if sink == NULL:
        return job.error.code
    code = write_chunks(snapshotter, job, sink)
    if code == STORAGE_OK:
        code = snapshot_finish(sink)
    job.error = sink.error
    snapshot_sink_close(sink)
    if code == STORAGE_OK:
        code = snapshot_remove_below(directory, job.group, job.keep_from, &job.error)
    return code


# ------------------------------------------------------------------------------------------ sending and receiving files

cdef SnapshotName job_snapshot_name(const SnapshotJob* job) noexcept nogil:
    cdef SnapshotName name
    name.index = job.snapshot.index
    name.term = job.snapshot.term
    return name


cdef bint is_same_file(const SnapshotFileId* one, const SnapshotFileId* other) noexcept nogil:
    return one.size == other.size and one.checksum == other.checksum


cdef void close_idle_files(OpenFiles* files, int64_t now_ns) noexcept nogil:
    """Close the snapshot files that were opened for peers, but not requested lately.

    A removed file takes disk space for as long as it is open.
    """
    cdef size_t i = files.served.size
    while i > 0:
        i -= 1
        if now_ns - files.served.data[i].last_used_ns > SERVED_IDLE_TIMEOUT_NS:
            snapshot_source_close(files.served.data[i].source)
            files.served.remove(i)


cdef int verify_chunks(Snapshotter* snapshotter, SnapshotSource* source, Vec[char]* chunk) noexcept nogil:
    cdef int code
    while True:
        code = SNAPSHOT_STOPPED if is_stopping(snapshotter) else snapshot_read(source, chunk)
        if code != STORAGE_OK or chunk.size == 0:
            return code


cdef int open_served_file(
        Snapshotter* snapshotter, OpenFiles* files, SnapshotJob* job, ServedFile** found) noexcept nogil:
    """Set `found` to the file that the job asks for.

    A file that is not open yet is opened and verified. Returns a StorageCode.
    """
    cdef const Directory* directory = <const Directory*>snapshotter.directory
    cdef StorageError error
    cdef ServedFile added
    cdef int code
    cdef size_t i
    for i in range(files.served.size):
        found[0] = &files.served.data[i]
        if found[0].group == job.group and found[0].name.index == job.snapshot.index and (
                found[0].name.term == job.snapshot.term):
            return STORAGE_OK
    added.group = job.group
    added.name = job_snapshot_name(job)
    added.source = snapshot_open(directory, job.group, &added.name, &error)
    if added.source == NULL:
        return error.code
    code = verify_chunks(snapshotter, added.source, &job.chunk)
    if code == STORAGE_OK:
        code = snapshot_file_id(added.source, &added.file_id)
    if code == STORAGE_OK and not files.served.push(added):
        code = STORAGE_MEMORY
    if code != STORAGE_OK:
        snapshot_source_close(added.source)
        return code
    found[0] = &files.served.data[files.served.size - 1]
    return STORAGE_OK


cdef int run_serve_job(Snapshotter* snapshotter, OpenFiles* files, SnapshotJob* job) noexcept nogil:
    cdef ServedFile* found = NULL
    cdef int code = open_served_file(snapshotter, files, job, &found)
    job.chunk.clear()
    if code != STORAGE_OK:
        return code
    found.last_used_ns = clock_monotonic_ns()
    if not is_same_file(&job.file_id, &found.file_id):
        job.offset = 0
    job.file_id = found.file_id
    return snapshot_read_raw(found.source, job.offset, job.wanted_bytes, &job.chunk)


cdef void drop_incoming_file(OpenFiles* files, uint32_t group) noexcept nogil:
    cdef size_t i = files.incoming.size
    while i > 0:
        i -= 1
        if files.incoming.data[i].group == group:
            snapshot_sink_close(files.incoming.data[i].sink)
            files.incoming.remove(i)


cdef int remove_partial_files(OpenFiles* files, const Directory* directory, uint32_t group) noexcept nogil:
    cdef StorageError error
    drop_incoming_file(files, group)
    return snapshot_drop_received(directory, group, &error)


cdef int open_incoming_file(
        OpenFiles* files, const Directory* directory, uint32_t group, const ReceivedName* received, uint64_t offset
) noexcept nogil:
    """Open the file that the group is receiving, for writing at `offset`. Returns a StorageCode."""
    cdef StorageError error
    cdef IncomingFile added
    added.group = group
    added.received = received[0]
    added.sink = snapshot_begin_receive(directory, group, received, offset, &error)
    if added.sink == NULL:
        return error.code
    if files.incoming.push(added):
        return STORAGE_OK
    snapshot_sink_close(added.sink)
    return STORAGE_MEMORY


cdef SnapshotSink* incoming(OpenFiles* files, const SnapshotJob* job) noexcept nogil:
    """Return the partly received file to append the job's chunk to; null if it is not open at the job's offset."""
    cdef IncomingFile* found
    cdef size_t i
    for i in range(files.incoming.size):
        found = &files.incoming.data[i]
        if found.group == job.group and found.received.name.index == job.snapshot.index and (
                found.received.name.term == job.snapshot.term and is_same_file(&found.received.file_id, &job.file_id)
                and found.sink.offset == job.offset):
            return found.sink
    return NULL


cdef int find_valid_length(
        Snapshotter* snapshotter, SnapshotJob* job, const ReceivedName* received, uint64_t* offset) noexcept nogil:
    """Set `offset` to the end of a partial file's last valid chunk, before any footer. Returns a StorageCode."""
    cdef StorageError error
    cdef SnapshotSource* source = snapshot_open_received(
        <const Directory*>snapshotter.directory, job.group, received, &error)
    cdef int code = STORAGE_OK
    offset[0] = 0
    if source == NULL:
        return error.code
    while code == STORAGE_OK:
        offset[0] = source.offset
        code = SNAPSHOT_STOPPED if is_stopping(snapshotter) else snapshot_read(source, &job.chunk)
        if job.chunk.size == 0:
            break
    snapshot_source_close(source)
    # STORAGE_CORRUPT is no error here: reading a partial file always ends with that code
    return STORAGE_OK if code == STORAGE_CORRUPT else code


cdef int run_resume_job(Snapshotter* snapshotter, OpenFiles* files, SnapshotJob* job) noexcept nogil:
    cdef const Directory* directory = <const Directory*>snapshotter.directory
    cdef Vec[ReceivedName] names
    cdef ReceivedName best
    cdef StorageError error
    cdef uint64_t above = job.snapshot.index, offset = 0
    cdef int code
    memset(&names, 0, sizeof(names))
    memset(&job.snapshot, 0, sizeof(job.snapshot))
    close_partial_files(files, job.group)
    code = snapshot_list_received(directory, job.group, &names, &error)
    if code == STORAGE_OK and names.size == 1 and names.data[0].name.index > above:
        best = names.data[0]
        code = find_valid_length(snapshotter, job, &best, &offset)
        if code == STORAGE_OK and offset > 0:
            code = open_incoming_file(files, directory, job.group, &best, offset)
        if code == STORAGE_OK and offset > 0:
            job.snapshot.index = best.name.index
            job.snapshot.term = best.name.term
            job.file_id = best.file_id
            job.offset = offset
    names.release()
    job.chunk.clear()
    if job.snapshot.index == 0 and code != SNAPSHOT_STOPPED:
        # Nothing can be resumed: there are several partial files, an outdated one, or no valid one. Remove them.
        remove_partial_files(files, directory, job.group)
    return SNAPSHOT_STOPPED if code == SNAPSHOT_STOPPED else STORAGE_OK


cdef void close_partial_files(OpenFiles* files, uint32_t group) noexcept nogil:
    """Close the group's partly received files, but keep them on disk."""
    cdef size_t i = files.incoming.size
    while i > 0:
        i -= 1
        if files.incoming.data[i].group == group:
            snapshot_sink_suspend(files.incoming.data[i].sink)
            files.incoming.remove(i)


cdef int load_received_file(
        Snapshotter* snapshotter, SnapshotSink* sink, const Directory* directory, SnapshotJob* job) noexcept nogil:
    """Verify a completely received file, and build its state in `job.load`. Returns a value for `job.code`."""
    cdef StorageError error
    cdef SnapshotName name = job_snapshot_name(job)
    cdef SnapshotSource* source = snapshot_open_unpublished(sink, directory, job.group, &name, &error)
    cdef int code = STORAGE_OK, machine = MACHINE_OK
    if source == NULL:
        return error.code
    job.snapshot = source.snapshot
    job.load = job.machine.load_begin(job.machine.self)
    if job.load == NULL:
        machine = MACHINE_NO_MEMORY
    while machine == MACHINE_OK:
        code = SNAPSHOT_STOPPED if is_stopping(snapshotter) else snapshot_read(source, &job.chunk)
        if code != STORAGE_OK:
            break
        if job.chunk.size == 0:
            machine = job.machine.load_end(job.load)
            break
        machine = job.machine.load_feed(job.load, job.chunk.data, job.chunk.size)
    snapshot_source_close(source)
    if machine != MACHINE_OK:
        code = STORAGE_CORRUPT if machine == MACHINE_MALFORMED else STORAGE_MEMORY
    return code


cdef int run_store_job(Snapshotter* snapshotter, OpenFiles* files, SnapshotJob* job) noexcept nogil:
    cdef const Directory* directory = <const Directory*>snapshotter.directory
    cdef ReceivedName received
    cdef SnapshotSink* sink
    cdef int code
    if job.offset == 0:
        remove_partial_files(files, directory, job.group)
        received.name = job_snapshot_name(job)
        received.file_id = job.file_id
        code = open_incoming_file(files, directory, job.group, &received, 0)
        if code != STORAGE_OK:
            return code
    sink = incoming(files, job)
    if sink == NULL:
        return STORAGE_MISUSE
    job.bytes = job.chunk.size
    code = snapshot_append_raw(sink, job.chunk.data, job.chunk.size)
    if code == STORAGE_OK and sink.offset < job.file_id.size:
        return code
    if code == STORAGE_OK:
        code = load_received_file(snapshotter, sink, directory, job)
    if code == STORAGE_OK:
        code = snapshot_publish(sink)
    job.error = sink.error
    if code != STORAGE_OK and job.load != NULL:
        job.machine.load_close(job.load)
        job.load = NULL
    if code == SNAPSHOT_STOPPED:
        close_partial_files(files, job.group)
    else:
        drop_incoming_file(files, job.group)
    return code


cdef void open_files_release(OpenFiles* files) noexcept nogil:
    cdef size_t i
    for i in range(files.served.size):
        snapshot_source_close(files.served.data[i].source)
    files.served.release()
    for i in range(files.incoming.size):
        snapshot_sink_suspend(files.incoming.data[i].sink)
    files.incoming.release()


cdef int store_identity(Snapshotter* snapshotter, const SnapshotJob* job) noexcept nogil:
    """Store the job's member id and start counter in the directory's identity file.

    Once the log is open, no other thread writes the identity file.
    """
    cdef int result = directory_set_identity(
        <Directory*><void*>snapshotter.directory, job.member_id, job.start_counter)
    return <int>STORAGE_OK if result == 0 else <int>storage_code_from_errno(result)


cdef int run_snapshot_job(Snapshotter* snapshotter, OpenFiles* files, SnapshotJob* job) noexcept nogil:
    if job.kind == JOB_WRITE:
        return write_file(snapshotter, job)
    if job.kind == JOB_SERVE:
        return run_serve_job(snapshotter, files, job)
    if job.kind == JOB_RESUME:
        return run_resume_job(snapshotter, files, job)
    if job.kind == JOB_WRITE_IDENTITY:
        return store_identity(snapshotter, job)
    if job.kind == JOB_MEASURE_DISK:
        job.disk = disk_space_measure(<const Directory*>snapshotter.directory)
        return STORAGE_OK
    return run_store_job(snapshotter, files, job)


cdef bint returns_to_loop(const SnapshotJob* job) noexcept nogil:
    return job.kind != JOB_DISCARD and job.kind != JOB_REMOVE_PARTIAL


# ----------------------------------------------------------------------------------------------------------- the thread

cdef void* snapshotter_body(void* argument) noexcept nogil:
    cdef Snapshotter* snapshotter = <Snapshotter*><Worker*>argument
    cdef SnapshotJob* job
    cdef OpenFiles files
    cdef int64_t began
    memset(&files, 0, sizeof(files))
    file_enable_descriptor_wait(&snapshotter.stopping, &snapshotter.awaits_descriptor)
    while True:
        if is_stopping(snapshotter):
            open_files_release(&files)
            return NULL
        began = clock_monotonic_ns()
        close_idle_files(&files, began)
        if queue_pop_batch(&snapshotter.todo, <void**>&job, 1) == 0:
            wakeup_wait(&snapshotter.wakeup, began + SERVED_IDLE_TIMEOUT_NS if files.served.size else -1)
            continue
        if returns_to_loop(job):
            job.code = run_snapshot_job(snapshotter, &files, job)
            job.duration_ns = clock_monotonic_ns() - began
            queue_push(&snapshotter.done, job)      # cannot fail: `done` has capacity for all jobs in flight
            loop_wakeup_notify(snapshotter.loop)
            continue
        if job.kind == JOB_REMOVE_PARTIAL:
            remove_partial_files(&files, <const Directory*>snapshotter.directory, job.group)
        snapshot_job_free(job)


cdef Snapshotter* snapshotter_start(const Directory* directory, LoopWakeup* loop) noexcept nogil:
    cdef Snapshotter* snapshotter = snapshotter_new()
    if snapshotter == NULL:
        return NULL
    snapshotter.directory = directory
    if not worker_start(snapshotter, loop, b"tenure-snapshot", 2 * MAX_SNAPSHOT_JOBS, MAX_SNAPSHOT_JOBS, snapshotter_body):
        snapshotter_free(snapshotter)
        return NULL
    return snapshotter


cdef bint snapshotter_push(Snapshotter* snapshotter, SnapshotJob* job) noexcept nogil:
    cdef bint answered = returns_to_loop(job)  # read before the push, after which the thread may free the job
    if (answered and snapshotter.in_flight >= MAX_SNAPSHOT_JOBS) or queue_push(&snapshotter.todo, job) != PUSHED:
        snapshot_job_free(job)
        return False
    snapshotter.in_flight += answered
    wakeup_notify(&snapshotter.wakeup)
    return True


cdef SnapshotJob* snapshotter_take_done(Snapshotter* snapshotter) noexcept nogil:
    cdef SnapshotJob* job = NULL
    worker_take_done(snapshotter, <void**>&job, 1)
    return job


cdef void free_snapshot_job(void* job) noexcept nogil:
    snapshot_job_free(<SnapshotJob*>job)


cdef void snapshotter_stop(Snapshotter* snapshotter) noexcept nogil:
    if snapshotter != NULL:
        worker_stop(snapshotter, free_snapshot_job)
        snapshotter_free(snapshotter)
