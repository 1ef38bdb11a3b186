# The C version of `Exporter.admit`, for a thread without the GIL.
#
# An `Exporter` lets other processes read a member's store through shared memory (`exporter.pyx`).

cdef struct Admission:
    int store_fd
    int slots_fd
