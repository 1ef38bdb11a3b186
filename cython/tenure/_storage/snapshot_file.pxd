# Snapshot files: one group's state at one index, in the host's directory next to the log. Not thread-safe.
#
# `snap-<group>-<index>-<term>` (hexadecimal) is a complete, durable snapshot, unless it was damaged later. `snapnew-...`
# files are unfinished and ignored, except for `snapnew-in-<group>-<index>-<term>-<size>-<checksum>`, which is a resumable
# download from another member.

from libc.stdint cimport uint32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._raft.types cimport Snapshot

cdef enum:
    SNAPSHOT_CHUNK_BYTES = 1 << 20      # maximum chunk size

cdef struct SnapshotName:
    uint64_t index
    uint64_t term

cdef struct SnapshotFileId:
    # Identifies a file's exact bytes, because two members' snapshots of one index may differ.
    uint64_t size               # of the whole file
    uint32_t checksum           # the footer's checksum; 0 = unknown
    uint32_t unused

cdef struct ReceivedName:
    SnapshotName name
    SnapshotFileId file_id

cdef struct SnapshotSink:
    # A file being written. After a failure, every call returns `error.code`.
    StorageError error
    char folder[512]
    char temporary_path[512]
    char final_path[512]
    int fd                      # -1 once finished or abandoned
    bint sync
    bint resumable              # a partial download that can be resumed
    uint64_t offset
    uint64_t unsynced_bytes
    uint64_t payload_bytes
    uint64_t chunks
    uint32_t previous_checksum  # the seed for the next chunk's checksum

cdef struct SnapshotSource:
    # A file being read.
    StorageError error
    char path[512]
    int fd
    uint64_t size
    uint64_t offset
    uint64_t payload_bytes
    uint64_t chunks
    uint32_t previous_checksum  # after the footer: the checksum of the whole file
    Snapshot snapshot

# Lists a group's snapshots, oldest first, from their file names alone. Returns a StorageCode.
cdef int snapshot_list(
    const Directory* directory, uint32_t group, Vec[SnapshotName]* names, StorageError* error) noexcept nogil
# Removes the unfinished files that a crash left, of all groups, except resumable downloads.
cdef int snapshot_remove_unfinished(const Directory* directory, StorageError* error) noexcept nogil
# Removes the group's files below `index`.
cdef int snapshot_remove_below(
    const Directory* directory, uint32_t group, uint64_t index, StorageError* error) noexcept nogil

# Starts a new snapshot file. Returns null and sets `error` on failure.
cdef SnapshotSink* snapshot_create(
    const Directory* directory, uint32_t group, const Snapshot* snapshot, StorageError* error) noexcept nogil
cdef int snapshot_append(SnapshotSink* sink, const char* bytes, size_t size) noexcept nogil
# Writes the footer and publishes the file. It is durable on STORAGE_OK.
cdef int snapshot_finish(SnapshotSink* sink) noexcept nogil
cdef void snapshot_sink_close(SnapshotSink* sink) noexcept nogil        # deletes an unfinished file; accepts null
cdef void snapshot_sink_suspend(SnapshotSink* sink) noexcept nogil      # also closes, but keeps a resumable file

# Receives another member's file verbatim: receive, append, check, publish, close. `offset` 0 starts a new file; otherwise
# the existing one is truncated to `offset`.
cdef SnapshotSink* snapshot_begin_receive(
    const Directory* directory, uint32_t group, const ReceivedName* received, uint64_t offset, StorageError* error
) noexcept nogil
# Lists a group's partly received files, lowest index first, from their file names alone. Returns a StorageCode.
cdef int snapshot_list_received(
    const Directory* directory, uint32_t group, Vec[ReceivedName]* names, StorageError* error) noexcept nogil
# Opens a partial file to find its valid length: `offset` after the last chunk that `snapshot_read` returned.
cdef SnapshotSource* snapshot_open_received(
    const Directory* directory, uint32_t group, const ReceivedName* received, StorageError* error) noexcept nogil
cdef int snapshot_drop_received(const Directory* directory, uint32_t group, StorageError* error) noexcept nogil
cdef int snapshot_append_raw(SnapshotSink* sink, const char* bytes, size_t size) noexcept nogil
# Opens a received file before it is published. Reading it to the end verifies it.
cdef SnapshotSource* snapshot_open_unpublished(
    const SnapshotSink* sink, const Directory* directory, uint32_t group, const SnapshotName* name, StorageError* error
) noexcept nogil
cdef int snapshot_publish(SnapshotSink* sink) noexcept nogil            # durably renames the file, without verifying it

# Returns null and sets `error` on failure. Damage is reported as STORAGE_CORRUPT with an offset.
cdef SnapshotSource* snapshot_open(
    const Directory* directory, uint32_t group, const SnapshotName* name, StorageError* error) noexcept nogil
# Replaces `chunk` with the next chunk, and returns a StorageCode. STORAGE_OK with an empty chunk marks the end of a
# fully verified file.
cdef int snapshot_read(SnapshotSource* source, Vec[char]* chunk) noexcept nogil
# Appends up to `size` raw bytes from `offset` to `out`, without verifying them. Returns a StorageCode.
cdef int snapshot_read_raw(SnapshotSource* source, uint64_t offset, size_t size, Vec[char]* out) noexcept nogil
# Gets the file's size and checksum, reading only the footer. Returns a StorageCode.
cdef int snapshot_file_id(SnapshotSource* source, SnapshotFileId* bytes) noexcept nogil
cdef void snapshot_source_close(SnapshotSource* source) noexcept nogil
