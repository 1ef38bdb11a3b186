"""Sends snapshots to lagging members, and receives them. Loop thread only."""

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._host.member_state cimport Member
from tenure._host.snapshots.snapshotter cimport SnapshotJob
from tenure._raft.types cimport Message, Snapshot

cdef enum:
    DATA_SNAPSHOT = 16          # the kind of data frame that carries a SnapshotData, and perhaps a chunk of a file

cdef enum SnapshotDataKind:
    # Requests `size` bytes from `offset`; size 0 is a keep-alive. A SnapshotBytes follows, which identifies the file
    # received so far. Older builds send none, and are answered with DATA_CHUNK.
    DATA_ASK = 1
    DATA_CHUNK = 2              # bytes from `offset` of a file of `size` bytes
    DATA_GONE = 3               # there is no such file, or it is no longer useful
    DATA_CHUNK_OF = 4           # like DATA_CHUNK, but a SnapshotBytes precedes the bytes and identifies the file

cdef struct SnapshotData:
    uint32_t what               # SnapshotDataKind
    uint32_t group
    uint64_t index
    uint64_t term
    uint64_t offset
    uint64_t size

# Handles a finished JOB_SERVE, JOB_STORE or JOB_RESUME, and takes the job over. Returns 0, or the code that the member must
# fail with.
cdef int transfer_done(Member* m, SnapshotJob* job, int64_t now_ns, int64_t monotonic_ns) noexcept nogil
cdef void transfer_tick(Member* m, int64_t now_ns, int64_t monotonic_ns) noexcept nogil
# Whether a tick would have nothing to do.
cdef bint transfer_rest(const Member* m) noexcept nogil
# Handles a leader's message that names a snapshot for this member. True: the Raft core must not get the message now,
# because it is held until the file has arrived, or was dropped.
cdef bint transfer_hold(Member* m, const Message* message, int64_t monotonic_ns) noexcept nogil
cdef uint32_t transfer_data_group(const char* bytes) noexcept nogil
cdef void transfer_data(Member* m, uint64_t peer, const char* bytes, uint32_t size, int64_t monotonic_ns) noexcept nogil
# Makes the state machine adopt the state loaded for this snapshot. False if none was loaded.
cdef bint transfer_adopt(Member* m, const Snapshot* snapshot) noexcept nogil
cdef void transfer_release(Member* m) noexcept nogil
