# A host's data directory: its identity, its exclusive lock, and its start counter.

from libc.stdint cimport uint8_t, uint64_t

cdef struct Directory:
    char path[512]
    int lock_fd                 # held until directory_close; the kernel releases it if the process dies
    uint64_t start_counter      # synced before directory_open returns; incremented at every start
    bint was_empty              # the directory was empty, so this host has never joined a group
    bint sync
    int parent_sync_error       # the non-fatal errno from syncing a new directory's parent, or 0
    bint has_log                # a log was created here, so a missing log means data loss
    bint has_mark               # the file `reached` belongs to this log (mark.pyx)
    uint8_t cluster_id[16]
    uint64_t host_id            # the id in the settings that created the directory
    uint64_t member_id          # equals `host_id`, unless the group assigned a different id

# Creates the directory if needed, locks it, checks the cluster id, host id and format version, and durably increments the
# start counter. On failure, returns null and sets `error` to STORAGE_LOCKED, STORAGE_FOREIGN, STORAGE_NEWER_FORMAT,
# STORAGE_BAD_DIRECTORY (foreign files, damaged identity), STORAGE_IO or STORAGE_FULL.
cdef Directory* directory_open(
    const char* path, const uint8_t* cluster_id, uint64_t host_id, bint sync, StorageError* error) noexcept nogil
# Durably sets the member id and the start counter. Returns 0, or an errno and changes nothing. Not thread-safe, and must not
# be called while the log is being opened.
cdef int directory_set_identity(Directory* directory, uint64_t member_id, uint64_t start_counter) noexcept nogil
cdef void directory_close(Directory* directory) noexcept nogil
