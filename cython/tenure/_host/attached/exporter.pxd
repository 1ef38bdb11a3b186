# The C version of `Exporter.admit`, for a thread without the GIL.

cdef struct ReaderDescriptors:
    int store_fd
    int slots_fd
