# The mark: the file `reached`, which records the number of the log's last synced batch. Used only by the log thread.
#
# The functions that change the file return 0 or an errno. A full disk is not an error: the mark then lags behind the log.

cdef struct Mark:
    # If the struct is zeroed, `mark_write`, `mark_sync` and `mark_close` do nothing.
    bint is_open
    int fd
    bint is_synced
