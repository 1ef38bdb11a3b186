"""The monitor checks the invariants at every step of a simulation. It changes only its own records."""

from libc.stdint cimport uint64_t

from tenure._dev.proof.raft.types cimport Entry, Message, Snapshot
from tenure._dev.proof.world cimport Member, World

# Call after a member handles an input, before it sends messages.
cdef void monitor_member(World* w, Member* m) noexcept nogil
# Call before applying an entry.
cdef void monitor_apply(World* w, Member* m, const Entry* entry) noexcept nogil
cdef void monitor_install(World* w, Member* m, const Snapshot* snapshot) noexcept nogil
# Call before passing a message to the core.
cdef void monitor_receive(World* w, const Member* m, const Message* message) noexcept nogil
cdef void monitor_send(World* w, Member* m, const Message* message) noexcept nogil
# After every event: checks that every valid lease is safe.
cdef void monitor_leases(World* w) noexcept nogil
# Call when a reader finds the lease valid.
cdef void monitor_lease_read(World* w, Member* m) noexcept nogil
# Call after a member has failed, while its process still runs.
cdef void monitor_resigned(World* w, Member* m) noexcept nogil
cdef void monitor_restart(World* w, Member* m) noexcept nogil
cdef void record_violation(World* w, int kind, const Member* m, uint64_t other, uint64_t a, uint64_t b) noexcept nogil
cdef uint64_t command_operation(const Entry* entry) noexcept nogil
cdef void monitor_transfer(World* w, Member* m, uint64_t target) noexcept nogil     # a transfer of leadership has begun
