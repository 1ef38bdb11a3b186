"""Wall clocks that step in worlds with a store, and whether the group's time notices: it must not."""

from libc.stdint cimport int64_t

from tenure._dev.proof.world cimport Member, World

# Nanoseconds since 1970, as this machine's wall clock has them.
cdef int64_t wall_clock(World* w, Member* m) noexcept nogil
# Compare the time of a leader that evaluates with true time.
cdef void check_time(World* w, const Member* m, int64_t now_ns) noexcept nogil
# What the directory remembers of the time for the next process; a reboot makes it worthless.
cdef void note_time(Member* m) noexcept nogil
cdef void recall_time(Member* m) noexcept nogil
