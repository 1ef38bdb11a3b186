# A host's snapshot thread. It reads and writes snapshot files, and does other small jobs that may wait for a disk.

from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t

from tenure._core.compiled cimport LoopWakeup, StateMachine
from tenure._core.vec cimport Vec
from tenure._raft.types cimport Entry, Snapshot
from tenure._storage.compiled cimport Directory, DiskSpace, SnapshotFileId, StorageError

cdef enum:
    SNAPSHOT_STOPPED = 299      # a value of `SnapshotJob.code`: the host stopped before the job was done

cdef enum SnapshotJobKind:
    JOB_WRITE = 1               # writes `dump` as `snapshot`'s file; removes snapshots with an index below `keep_from`
    # Reads up to `wanted_bytes` bytes at `offset` of `snapshot`'s file into `chunk`, for `peer`. On entry, `file_id` has the
    # size and checksum of the file that the peer has partly received; on return, those of the local file. If the two
    # files differ, `offset` becomes 0.
    JOB_SERVE = 2
    # Writes `chunk` at `offset` of the file that `file_id` identifies. After the last chunk, loads the file into `load`.
    JOB_STORE = 3
    JOB_DISCARD = 4             # frees `load` and `entries`. The job is not returned to the loop
    # Finds a partly received snapshot with an index above `snapshot.index`. On return, `snapshot` and `file_id` identify
    # the file, and `offset` is its valid length. If none can be resumed, `snapshot.index` is 0 and the group's partial
    # files are removed.
    JOB_RESUME = 5
    JOB_REMOVE_PARTIAL = 6      # removes the group's partly received files. The job is not returned to the loop
    JOB_WRITE_IDENTITY = 7      # writes `member_id` and `start_counter` to the directory's identity file
    JOB_MEASURE_DISK = 8        # fills in `disk`

cdef struct SnapshotJob:
    int32_t kind                # SnapshotJobKind
    uint32_t group
    # `snapshot.index` and `snapshot.term` name the file. The JOB_STORE of the last chunk fills in the rest of
    # `snapshot`, from the file.
    Snapshot snapshot
    StateMachine machine        # supplies the dump and load functions; `machine.self` is passed only to `load_begin`
    int32_t code                # StorageCode, MachineCode or SNAPSHOT_STOPPED, filled in by the thread
    StorageError error          # the file and the errno, if writing a file has failed; else zeroed
    void* dump                  # JOB_WRITE: the state to write; the job owns it until the thread has read it
    uint64_t keep_from
    uint64_t peer
    uint64_t offset
    SnapshotFileId file_id
    size_t wanted_bytes
    Vec[char] chunk
    # Owned by the job. After the JOB_STORE of the last chunk: a complete, verified state whose snapshot file is
    # durable. For JOB_DISCARD: the state to free.
    void* load
    Vec[Entry] entries          # JOB_DISCARD: entries that were dropped from the log; owned by the job
    DiskSpace disk
    uint64_t bytes
    uint64_t member_id
    uint64_t start_counter
    int64_t duration_ns


cdef extern from "tenure/_host/workers/snapshotter.hpp" namespace "tenure" nogil:
    cdef cppclass Snapshotter(Worker):
        const void* directory   # const Directory*

    Snapshotter* snapshotter_new() noexcept
    void snapshotter_free(Snapshotter* snapshotter) noexcept


# Starts the thread. Null if memory runs out or no thread can be started. Both arguments are borrowed.
cdef Snapshotter* snapshotter_start(const Directory* directory, LoopWakeup* loop) noexcept nogil
# Queues a job and takes ownership of it. If the queue is full, frees the job and returns False. Loop thread only.
cdef bint snapshotter_push(Snapshotter* snapshotter, SnapshotJob* job) noexcept nogil
cdef SnapshotJob* snapshotter_take_done(Snapshotter* snapshotter) noexcept nogil      # the next finished job, or null
cdef void snapshot_job_free(SnapshotJob* job) noexcept nogil
# Aborts the running job at its next chunk, and joins the thread. Call it after the loop has ended.
cdef void snapshotter_stop(Snapshotter* snapshotter) noexcept nogil
