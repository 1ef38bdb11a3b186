"""The C version of `Exporter.admit`, for a thread without the GIL.

An `Exporter` lets other processes read a member's store through shared memory (`exporter.pyx`).
"""

cdef struct Admission:
    int store_fd
    int slots_fd

cdef void* export_of(object exporter) except NULL       # the result is valid while the `Exporter` lives
# Admits one reading process, and fills in its two descriptors, which the caller must close. Any thread may call this.
# Returns 0 or an errno; ESRCH means that the member is not running.
cdef int export_admit(void* export, Admission* admission) noexcept nogil
