"""`Exporter.admit` for a thread without the GIL."""

cdef struct Admission:
    int store_fd
    int slots_fd

cdef void* export_of(object exporter) except NULL       # valid for as long as the `Exporter`
# 0, or an errno. ESRCH: the member is not running. The caller closes both descriptors. Any thread.
cdef int export_admit(void* export, Admission* admission) noexcept nogil
