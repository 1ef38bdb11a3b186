"""A member's process: the simulated host of one Raft core, with its disk, its state machine and its pauses."""

from libc.stdint cimport int64_t, uint64_t

from tenure._dev.proof.world cimport Event, Member, World

cdef bint host_start(World* w, Member* m) noexcept nogil            # False when the core refuses its own durable state
cdef void host_stop(World* w, Member* m) noexcept nogil             # frees the process's memory, nothing else
cdef void host_crash(World* w, Member* m, uint64_t luck) noexcept nogil    # `luck` decides how many unsynced writes survive
cdef void host_pause(World* w, Member* m) noexcept nogil
cdef void host_resume(World* w, Member* m) noexcept nogil
cdef void host_restart_ticks(World* w, Member* m) noexcept nogil
cdef void host_event(World* w, Member* m, Event* event) noexcept nogil     # handles an event addressed to this process
# The clock reading for an input that is handled now. Call `host_after_input` after every input.
cdef int64_t host_reading(World* w, Member* m) noexcept nogil
cdef void host_after_input(World* w, Member* m) noexcept nogil
cdef void host_transfer(World* w, Member* m, uint64_t target) noexcept nogil
cdef void host_step_down(World* w, Member* m) noexcept nogil
cdef void host_forget_leader(World* w, Member* m) noexcept nogil
