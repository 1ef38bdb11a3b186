# Tracks how stale a member's applied state can be, measured on that member's own clock. See `freshness.pyx`.

from libc.stdint cimport int64_t, uint64_t

from tenure._raft.state cimport Raft

# Records that nothing above `index` was committed when this process's clock showed `clock_ns`. A host calls this for a
# confirmed ReadIndex read.
cdef void freshness_record(Raft* r, int64_t clock_ns, uint64_t index) noexcept nogil
