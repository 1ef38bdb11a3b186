# The storage layer's error codes, and the struct that locates an error.

from libc.stdint cimport int32_t, uint64_t

cdef enum StorageCode:
    # These are above every Code of `_raft.types`, so that a member's failure code is unambiguous.
    STORAGE_OK = 0
    STORAGE_IO = 201                    # a file operation failed (see errno and path); no further writes are accepted
    STORAGE_FULL = 202                  # no space left
    STORAGE_CORRUPT = 203               # damage below the last recorded synced offset; `offset` says where
    STORAGE_NEWER_FORMAT = 204
    STORAGE_FOREIGN = 205               # another cluster's or another host's directory
    STORAGE_LOCKED = 206                # another process holds the directory
    STORAGE_MEMORY = 207
    STORAGE_BAD_DIRECTORY = 208         # not a tenure directory, or parts are missing
    STORAGE_MISUSE = 209                # the caller's entries leave a gap, or are larger than a record: nothing was written
    STORAGE_DESCRIPTORS = 210   # the process or the system is out of file descriptors
    STORAGE_OLDER_FORMAT = 211          # written by an earlier tenure, in a format that this one no longer reads
    STORAGE_REMOVED = 212               # the open log was deleted or moved, so no restart would find what is written to it

cdef enum StorageDetail:
    # Refines STORAGE_CORRUPT and STORAGE_BAD_DIRECTORY. Affects only the error message.
    DETAIL_NONE = 0
    DETAIL_SHORT_SEGMENT = 1        # the segment is shorter than its header says
    DETAIL_ENDS_BEFORE_MARK = 2     # the log ends before the mark (mark.pyx)
    DETAIL_INCONSISTENT = 3         # the batch's checksums are valid, but its records contradict the log
    DETAIL_UNLOADABLE_SNAPSHOT = 4  # the snapshot's checksums are valid, but the state machine cannot load it
    DETAIL_IDENTITY = 5             # the file `identity` is damaged

cdef struct StorageError:
    int32_t code                # StorageCode
    int32_t detail              # StorageDetail
    int32_t errno_value
    uint64_t offset
    char path[512]

cdef void storage_error_set(
    StorageError* error, int32_t code, int32_t errno_value, uint64_t offset, const char* path) noexcept nogil
# Maps an errno to STORAGE_FULL, STORAGE_DESCRIPTORS or STORAGE_IO.
cdef int32_t storage_code_from_errno(int32_t errno_value) noexcept nogil
cdef object storage_exception(const StorageError* error)    # converts the error to a Python exception
# Like `storage_exception`, for a member that cannot start. Adds recovery advice if data is damaged.
cdef object startup_exception(const StorageError* error)
