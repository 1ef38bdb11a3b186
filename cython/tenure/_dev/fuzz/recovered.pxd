# The checks on log recovery that both log targets share. One at a time, in an entered folder.

cdef enum:
    SEGMENT_BYTES = 16384       # the smallest there is
