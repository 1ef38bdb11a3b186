"""Simulates wall clock jumps in worlds with a store, and checks that the group's time ignores them."""

from libc.stdint cimport int64_t

from tenure._dev.proof.world cimport Member, World

# The reading of this machine's wall clock, in nanoseconds since 1970.
cdef int64_t wall_clock(World* w, Member* m) noexcept nogil
# Compares the group's time, as an evaluating leader reads it, with true time.
cdef void check_group_time(World* w, const Member* m, int64_t now_ns) noexcept nogil
# Save and restore the group's time across a restart, as the member's directory does. A reboot invalidates the saved value.
cdef void save_group_time(Member* m) noexcept nogil
cdef void restore_group_time(Member* m) noexcept nogil
