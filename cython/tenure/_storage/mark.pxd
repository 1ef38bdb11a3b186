"""The mark: the file `reached`, which records the number of the log's last synced batch. The log's thread only.

The functions that change the file return 0 or an errno. A full disk is no error: the mark then stays behind the log.
"""

from libc.stdint cimport uint64_t

from tenure._storage.directory cimport Directory

cdef struct Mark:
    # Zeroed: no mark is kept, and `mark_write`, `mark_sync` and `mark_close` do nothing.
    bint is_open
    int fd
    bint is_synced

cdef void mark_path(const Directory* directory, char* into) noexcept nogil
# The recorded number. 0 if the file is missing, unreadable, damaged, foreign, or was left behind by an earlier release.
cdef uint64_t mark_read(const Directory* directory) noexcept nogil
# Begins to keep the mark. On return, the file durably records `number`, whatever it held before.
cdef int mark_open(Mark* mark, Directory* directory, uint64_t number) noexcept nogil
# Call only once the batch `number` is durable. Does not sync.
cdef int mark_write(Mark* mark, const Directory* directory, uint64_t number) noexcept nogil
cdef int mark_sync(Mark* mark) noexcept nogil
cdef void mark_close(Mark* mark) noexcept nogil     # does not sync
cdef void mark_remove(const Directory* directory) noexcept nogil
