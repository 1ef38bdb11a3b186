# The group's time, which measures TTLs and timeouts independently of wall clocks. `group_time.pyx` has the rules.
#
# "This member's clock" and `now_ns` refer to the local lease clock.

from libc.stdint cimport int64_t

from tenure._raft.state cimport Raft

# ---- functions for the host

# Supplies this machine's wall clock, in nanoseconds since 1970 (0: unreadable). Between calls, the wall clock is
# extrapolated with this member's clock.
cdef void raft_set_wall_clock(Raft* r, int64_t wall_ns, int64_t now_ns) noexcept nogil
# Restores the group's time from `ahead_ns`: the group's time minus this member's clock, as saved by an earlier process
# since the same boot.
cdef void raft_restore_time(Raft* r, int64_t ahead_ns) noexcept nogil
cdef bint raft_is_time_known(const Raft* r) noexcept nogil
# Returns the group's time when this member's clock shows `now_ns`. Returns 0 if the group's time is not known yet, or
# the clock could not be read.
cdef int64_t raft_time_ns(const Raft* r, int64_t now_ns) noexcept nogil
# Starts the group's time on a new leader, once it has applied the log that it inherited. `offset_ns` is Unix time minus
# the group's time. `least_ns` is the group's time in the replicated state; the time starts no earlier.
cdef void raft_begin_time(Raft* r, int64_t offset_ns, int64_t least_ns, int64_t now_ns) noexcept nogil
# The median of the voters' wall clocks (the earlier of two middle values); 0 without recent values from a majority.
cdef int64_t raft_median_wall_ns(const Raft* r, int64_t now_ns) noexcept nogil
