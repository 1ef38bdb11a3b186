# Sends snapshots to lagging members, and receives them. Loop thread only.

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._host.state.compiled cimport Member
from tenure._host.workers.compiled cimport SnapshotJob
from tenure._raft.types cimport Message, Snapshot

cdef enum:
    DATA_SNAPSHOT = 16          # the kind of data frame that carries a SnapshotData, and perhaps a chunk of a file

cdef enum SnapshotDataKind:
    # Requests `size` bytes from `offset`; size 0 is a keep-alive. A SnapshotFileId (a file's size and checksum) follows,
    # which identifies the partly received file.
    DATA_CHUNK_REQUEST = 1
    DATA_SNAPSHOT_GONE = 3      # a reply: the leader cannot read the requested file, or lacks the log that follows it
    DATA_CHUNK = 4              # a reply: a SnapshotFileId, then that file's bytes from `offset` on; `size` is the file's size

cdef struct SnapshotData:
    uint32_t kind               # SnapshotDataKind
    uint32_t group
    uint64_t index
    uint64_t term
    uint64_t offset
    uint64_t size

# Handles a finished JOB_SERVE, JOB_STORE or JOB_RESUME, and takes ownership of it. Returns 0, or the code that the member
# must fail with.
cdef int transfer_on_job_done(Member* m, SnapshotJob* job, int64_t now_ns, int64_t monotonic_ns) noexcept nogil
cdef void transfer_tick(Member* m, int64_t now_ns, int64_t monotonic_ns) noexcept nogil
# Whether `transfer_tick` would have nothing to do.
cdef bint transfer_is_idle(const Member* m) noexcept nogil
# Handles a leader's message that names a snapshot for this member. Returns True if the caller must not pass the message to
# the Raft core: the message was either dropped, or is held back until the snapshot's file has arrived.
cdef bint transfer_hold_message(Member* m, const Message* message, int64_t monotonic_ns) noexcept nogil
cdef uint32_t transfer_data_group(const char* bytes) noexcept nogil
cdef void transfer_on_data(Member* m, uint64_t peer, const char* bytes, uint32_t size, int64_t monotonic_ns) noexcept nogil
# Makes the state machine adopt the state that was built from the received file of `snapshot`. Returns OK, ERR_MEMORY, or
# ERR_INVARIANT if there is no such state or the machine rejects it.
cdef int transfer_adopt(Member* m, const Snapshot* snapshot) noexcept nogil
cdef void transfer_release(Member* m) noexcept nogil
