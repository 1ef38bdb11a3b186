"""The simulated clients. Each has at most one outstanding operation, and follows the last leader hint that it received."""

from libc.stdint cimport int32_t

from tenure._dev.proof.world cimport Event, World

# Schedules the next call of every idle client. In a replay, schedules every recorded call.
cdef void clients_begin(World* w) noexcept nogil
cdef void client_event(World* w, Event* event) noexcept nogil      # EV_START, EV_CALL, EV_REPLY, EV_TIMEOUT
