# The write-ahead log of one host, shared by its groups. Not thread-safe: once opened, it belongs to the log writer.

from libc.stdint cimport uint32_t, uint64_t

from tenure._raft.types cimport Entry, HardState, Snapshot

# Recovers or creates a log, ignoring the sync mark; for tools. Returns null and sets `error` on failure.
cdef Wal* wal_open(
    const Directory* directory, uint64_t segment_bytes, bint sync, StorageError* error) noexcept nogil
# Like `wal_open`, but with `sync` it maintains the mark, and rejects a log that ends before it.
cdef Wal* wal_open_marked(
    const Directory* directory, uint64_t segment_bytes, bint sync, StorageError* error) noexcept nogil
cdef size_t wal_recovered_count(Wal* wal) noexcept nogil
cdef RecoveredGroup* wal_recovered(Wal* wal, size_t i) noexcept nogil     # valid until wal_forget_recovered
cdef void wal_forget_recovered(Wal* wal) noexcept nogil
cdef uint64_t wal_torn_offset(Wal* wal) noexcept nogil                    # where a torn tail was cut; 0 = none

# Adds to the batch in memory: entries replace any entries at or above entries[0].index in that group.
cdef int wal_add(Wal* wal, uint32_t group, const HardState* hard, const Entry* entries, size_t count) noexcept nogil
# Records that the group's log starts after this snapshot, whose file must already be durable.
cdef int wal_add_snapshot(Wal* wal, uint32_t group, const Snapshot* snapshot) noexcept nogil
# Writes the batch with one write and one fdatasync. On STORAGE_OK, everything that was added is durable. Errors are
# permanent: every later call returns the same code.
cdef int wal_flush(Wal* wal) noexcept nogil
# Fails the log with STORAGE_REMOVED if its file was deleted or moved. Every flush checks this. Returns the log's code.
cdef int wal_check_not_removed(Wal* wal) noexcept nogil
# Syncs the mark, if it has changed. Closing does so too, and so does a flush with a vote. Returns the log's code.
cdef int wal_sync_mark(Wal* wal) noexcept nogil
# Returns the segment count. If it exceeds 1, `pinned_by` receives the group whose entries keep the oldest segment alive.
cdef size_t wal_segment_count(Wal* wal, uint32_t* pinned_by) noexcept nogil
cdef uint64_t wal_file_bytes(const Wal* wal) noexcept nogil               # the total size of the segment files
cdef const StorageError* wal_error(Wal* wal) noexcept nogil
cdef void wal_close(Wal* wal) noexcept nogil
