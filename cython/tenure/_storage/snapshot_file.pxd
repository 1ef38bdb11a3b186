# Snapshot files: one group's state at one index, in the host's directory beside the log. One thread at a time.
#
# `snap-<group>-<index>-<term>` (hexadecimal) is complete and durable, or damaged; `snapnew-...` is unfinished and
# ignored, except for `snapnew-in-<group>-<index>-<term>-<size>-<checksum>`: the beginning of another member's file, which
# can be resumed.

from libc.stdint cimport uint32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._raft.types cimport Snapshot

cdef enum:
    SNAPSHOT_CHUNK_BYTES = 1 << 20      # no chunk is larger

cdef struct SnapshotName:
    uint64_t index
    uint64_t term

cdef struct SnapshotBytes:
    # Identifies a file's exact bytes, because two members' snapshots of one index may differ.
    uint64_t size               # of the whole file
    uint32_t checksum           # the last checksum of its chain, from its footer; 0 = unknown
    uint32_t unused

cdef struct ReceivedName:
    SnapshotName name
    SnapshotBytes bytes

cdef struct SnapshotSink:
    # A file being written. `error.code` 0 = alive; after a failure every call answers the same.
    StorageError error
    char folder[512]
    char temporary[512]
    char final[512]
    int fd                      # -1 once finished or abandoned
    bint sync
    bint resumable              # what is there is worth keeping
    uint64_t offset
    uint64_t unsynced
    uint64_t payload_bytes
    uint64_t chunks
    uint32_t previous           # checksum that the next chunk continues

cdef struct SnapshotSource:
    # A whole file being read.
    StorageError error
    char path[512]
    int fd
    uint64_t size
    uint64_t offset
    uint64_t payload_bytes
    uint64_t chunks
    uint32_t previous           # after the footer: the checksum of the whole file
    Snapshot snapshot

# Lists a group's snapshots, oldest first, from their names alone. A StorageCode.
cdef int snapshot_list(
    const Directory* directory, uint32_t group, Vec[SnapshotName]* names, StorageError* error) noexcept nogil
# Removes the unfinished files that a crash left, of all groups, except resumable downloads.
cdef int snapshot_sweep(const Directory* directory, StorageError* error) noexcept nogil
# Removes the group's files below `index`.
cdef int snapshot_remove_below(
    const Directory* directory, uint32_t group, uint64_t index, StorageError* error) noexcept nogil

# Null with `error` filled in.
cdef SnapshotSink* snapshot_create(
    const Directory* directory, uint32_t group, const Snapshot* snapshot, StorageError* error) noexcept nogil
cdef int snapshot_append(SnapshotSink* sink, const char* bytes, size_t size) noexcept nogil
# Durable under its name when it returns STORAGE_OK.
cdef int snapshot_finish(SnapshotSink* sink) noexcept nogil
cdef void snapshot_sink_close(SnapshotSink* sink) noexcept nogil        # what is unfinished is removed; null is fine
cdef void snapshot_sink_keep(SnapshotSink* sink) noexcept nogil         # the same, but what is resumable stays

# Receives another member's file verbatim: receive, append, check, publish, close. `offset` 0 starts a new file; otherwise
# the existing one is truncated to `offset`.
cdef SnapshotSink* snapshot_receive(
    const Directory* directory, uint32_t group, const ReceivedName* received, uint64_t offset, StorageError* error
) noexcept nogil
# Lists a group's partly received files, lowest index first, from their names alone. A StorageCode.
cdef int snapshot_list_received(
    const Directory* directory, uint32_t group, Vec[ReceivedName]* names, StorageError* error) noexcept nogil
# Opens a partial file to find its valid length: `offset` after the last chunk that `snapshot_read` returned.
cdef SnapshotSource* snapshot_open_received(
    const Directory* directory, uint32_t group, const ReceivedName* received, StorageError* error) noexcept nogil
cdef int snapshot_drop_received(const Directory* directory, uint32_t group, StorageError* error) noexcept nogil
cdef int snapshot_append_raw(SnapshotSink* sink, const char* bytes, size_t size) noexcept nogil
# Opens a received file before it is published. Reading it to the end verifies it.
cdef SnapshotSource* snapshot_check(
    const SnapshotSink* sink, const Directory* directory, uint32_t group, const SnapshotName* name, StorageError* error
) noexcept nogil
cdef int snapshot_publish(SnapshotSink* sink) noexcept nogil            # durable under its name; not checked here

# Null with `error` filled in: STORAGE_CORRUPT and the offset for damage.
cdef SnapshotSource* snapshot_open(
    const Directory* directory, uint32_t group, const SnapshotName* name, StorageError* error) noexcept nogil
# Replaces `chunk` with the next chunk; empty at the end, which is reported only if the whole file is valid. A
# StorageCode.
cdef int snapshot_read(SnapshotSource* source, Vec[char]* chunk) noexcept nogil
# Appends up to `size` bytes of the file as it stands, from `offset` on; nothing is checked but the header. A StorageCode.
cdef int snapshot_read_raw(SnapshotSource* source, uint64_t offset, size_t size, Vec[char]* out) noexcept nogil
# Reads the footer alone. A StorageCode.
cdef int snapshot_bytes(SnapshotSource* source, SnapshotBytes* bytes) noexcept nogil
cdef void snapshot_source_close(SnapshotSource* source) noexcept nogil
