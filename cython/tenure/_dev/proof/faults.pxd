"""Schedules faults and operators' actions. Each kind recurs at random intervals."""

from tenure._dev.proof.world cimport Event, World

cdef void faults_begin(World* w) noexcept nogil
cdef void fault_event(World* w, Event* event) noexcept nogil       # EV_FAULT
