# The write-ahead log of one host, shared by its groups. One thread at a time (the log writer; the opener before it starts).

from libc.stdint cimport uint32_t, uint64_t

from tenure._raft.types cimport Entry, HardState, Snapshot

# Recovers what the directory holds, or starts a new log. Null with `error` filled in. For tools: it ignores the mark.
cdef Wal* wal_open(
    const Directory* directory, uint64_t segment_bytes, bint sync, StorageError* error) noexcept nogil
# The same for a member. It refuses a log that ends before the mark, unless `may_lose` allows that, and keeps the mark.
cdef Wal* wal_open_marked(
    const Directory* directory, uint64_t segment_bytes, bint sync, MayLose may_lose, void* context,
    StorageError* error) noexcept nogil
cdef size_t wal_recovered_count(Wal* wal) noexcept nogil
cdef RecoveredGroup* wal_recovered(Wal* wal, size_t i) noexcept nogil     # until wal_forget_recovered
cdef void wal_forget_recovered(Wal* wal) noexcept nogil
cdef uint64_t wal_torn_offset(Wal* wal) noexcept nogil                    # where a torn tail was cut; 0 = none

# Adds to the batch in memory: entries replace any entries at or above entries[0].index in that group.
cdef int wal_add(Wal* wal, uint32_t group, const HardState* hard, const Entry* entries, size_t count) noexcept nogil
# From now on the group's log starts after this snapshot (which is durable in its own file).
cdef int wal_add_snapshot(Wal* wal, uint32_t group, const Snapshot* snapshot) noexcept nogil
# One write and one fdatasync: all that was added is durable when it returns STORAGE_OK. After any other answer the log is
# dead: every later call answers the same.
cdef int wal_flush(Wal* wal) noexcept nogil
# Kills the log with STORAGE_REMOVED if its file has lost its name. Every flush does so by itself. Returns the log's code.
cdef int wal_check_name(Wal* wal) noexcept nogil
# Syncs the mark, if it has changed. Closing does so too, and so does a flush with a vote. Returns the log's code.
cdef int wal_sync_mark(Wal* wal) noexcept nogil
# How many segments are there, and the group whose missing snapshot keeps the oldest (valid where there is more than one).
cdef size_t wal_segments(Wal* wal, uint32_t* pinned_by) noexcept nogil
cdef const StorageError* wal_error(Wal* wal) noexcept nogil
cdef void wal_close(Wal* wal) noexcept nogil
