"""The group's time, which measures TTLs and timeouts independently of wall clocks. `group_time.pyx` has the rules."""

from libc.stdint cimport int64_t, uint64_t

from tenure._raft.state cimport Progress, Raft
from tenure._raft.types cimport Message

# ---- what a host may call

# Supplies this machine's wall clock, in nanoseconds since 1970 (0: unreadable). Between calls it is extrapolated with the
# clock of `now_ns`.
cdef void raft_tell_wall(Raft* r, int64_t wall_ns, int64_t now_ns) noexcept nogil
# Restores the group's time minus this machine's clock, as saved by an earlier process since the same boot.
cdef void raft_restore_time(Raft* r, int64_t ahead_ns) noexcept nogil
cdef bint raft_knows_time(const Raft* r) noexcept nogil
# The group's time at a reading of this member's clock; 0: it is not known yet, or the clock could not be read.
cdef int64_t raft_time_ns(const Raft* r, int64_t now_ns) noexcept nogil
# A new leader has applied what it inherited. `offset_ns`: the date minus the time; `least_ns`: the time that the log has
# reached.
cdef void raft_begin_time(Raft* r, int64_t offset_ns, int64_t least_ns, int64_t now_ns) noexcept nogil
# The median of the voters' wall clocks (the earlier of two middle values); 0 without recent values from a majority.
cdef int64_t raft_median_wall_ns(const Raft* r, int64_t now_ns) noexcept nogil

# ---- for the core

cdef void time_heard(Raft* r, const Message* m) noexcept nogil         # of the leader that this member follows
cdef void wall_heard(Raft* r, Progress* p, const Message* m) noexcept nogil
cdef int64_t wall_to_tell(const Raft* r) noexcept nogil
