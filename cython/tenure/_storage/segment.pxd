# The segment operations that the log writer and recovery share: naming, writing and closing. Log thread only.

cdef enum:
    RESERVE_BYTES = 32768       # at most an eighth of a segment, for records other than entries on a full disk
