# The leader's view of one member's log, and flow control for it.
#
# That view is called the member's *progress*.

from libc.stdint cimport uint64_t

from tenure._core.vec cimport Vec
from tenure._raft.state cimport Progress, Raft

# Returns the progress of member `id`, or null if `id` is not in the configuration.
cdef inline Progress* progress_of(Raft* r, uint64_t id) noexcept nogil:
    cdef size_t i
    for i in range(r.progress.size):
        if r.progress.data[i].id == id:
            return &r.progress.data[i]
    return NULL

# Updates `all` to a new configuration. Remaining members keep their progress. For a new or re-added member, appends start
# at index `next`, and the member counts as recently active. Returns False if out of memory.
cdef bint progress_apply_change(Vec[Progress]* all, const ChangeResult* to, uint64_t next, uint64_t self_id) noexcept nogil
cdef void progress_release(Vec[Progress]* all) noexcept nogil
