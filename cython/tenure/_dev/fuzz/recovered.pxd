# Recovery checks shared by both log targets. Not thread-safe; call `memory_mount` first.

cdef enum:
    SEGMENT_BYTES = 16384       # the minimum allowed
