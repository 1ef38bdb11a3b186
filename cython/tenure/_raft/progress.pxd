"""The leader's view of one member's log, and flow control for it.

That view is called the member's *progress*.
"""

from libc.stdint cimport int32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._raft.changer cimport Changed
from tenure._raft.state cimport Progress, Raft

# Returns the progress of member `id`, or null if `id` is not in the configuration.
cdef inline Progress* progress_of(Raft* r, uint64_t id) noexcept nogil:
    cdef size_t i
    for i in range(r.progress.size):
        if r.progress.data[i].id == id:
            return &r.progress.data[i]
    return NULL

cdef bint progress_add(Vec[Progress]* all, uint64_t id, bint is_learner, uint64_t next) noexcept nogil
# Updates `all` to a new configuration. Remaining members keep their progress. For a new or re-added member, appends start
# at index `next`, and the member counts as recently active. Returns False if out of memory.
cdef bint progress_follow(Vec[Progress]* all, const Changed* to, uint64_t next, uint64_t self_id) noexcept nogil
cdef void progress_reset(Progress* p, uint64_t last_index, bint is_self) noexcept nogil
cdef void progress_release(Vec[Progress]* all) noexcept nogil
cdef bint progress_paused(const Progress* p) noexcept nogil
cdef bint window_full(const Progress* p, int32_t max_messages, uint64_t max_bytes) noexcept nogil
cdef bint window_add(Progress* p, uint64_t last, uint64_t size, int32_t max_messages) noexcept nogil
cdef void window_free_to(Progress* p, uint64_t index) noexcept nogil
cdef void become_probe(Progress* p) noexcept nogil
cdef void become_replicate(Progress* p) noexcept nogil
cdef void become_snapshot(Progress* p, uint64_t index) noexcept nogil
cdef void progress_begin_anew(Progress* p, uint64_t last_index) noexcept nogil
cdef bint progress_matched(Progress* p, uint64_t index) noexcept nogil
cdef bint progress_rejected(Progress* p, uint64_t rejected, uint64_t hint) noexcept nogil
