# The mark: the file `reached`, which records the number of the log's last synced batch. The log's thread only.
#
# The functions that change the file return 0 or an errno. A full disk is no error: the mark then stays behind the log.

cdef struct Mark:
    # Zeroed: no mark is kept, and `mark_write`, `mark_sync` and `mark_close` do nothing.
    bint is_open
    int fd
    bint is_synced
