# A host's data directory: its identity, its exclusive lock, and its start counter.

from libc.stdint cimport uint8_t, uint64_t

cdef struct Directory:
    char path[512]
    int lock_fd                 # held until directory_close; the kernel drops it with the process
    uint64_t start_counter      # synced before directory_open returns; grows with every start
    bint fresh                  # was empty: this host never joined anything
    bint sync
    int name_error              # errno of a new directory whose name could not be synced in its parent, and only that; else 0
    bint has_log                # a log was begun here: a directory without one has lost it
    bint has_mark               # the file `reached` belongs to this log (mark.pyx)
    uint8_t cluster_id[16]
    uint64_t host_id            # the id in the settings that created the directory
    uint64_t member_id          # in its group: `host_id`, unless the group gave it another

# Creates what is missing, locks, checks cluster id, host id and format version, counts this start and syncs. Null with
# `error`: STORAGE_LOCKED, STORAGE_FOREIGN, STORAGE_NEWER_FORMAT,
# STORAGE_BAD_DIRECTORY (foreign files, damaged identity), STORAGE_IO, STORAGE_FULL.
cdef Directory* directory_open(
    const char* path, const uint8_t* cluster_id, uint64_t host_id, bint sync, StorageError* error) noexcept nogil
# From now on the host is `member_id` in its group and has been started `start_counter` times: durable on return. 0, or an errno
# and nothing has changed. One thread at a time, none while the log is opened.
cdef int directory_identify(Directory* directory, uint64_t member_id, uint64_t start_counter) noexcept nogil
cdef void directory_close(Directory* directory) noexcept nogil
