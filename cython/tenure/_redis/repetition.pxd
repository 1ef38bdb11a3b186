"""How a Redis command is repeated at the leader, so that each copy means what the first one meant. Any thread."""

from libc.stdint cimport uint32_t

from tenure._host.repetition cimport Envelope
from tenure._redis.call cimport Command

# The SubmitFlags and the envelope of a command for the forwarder. `blocks`: see `asks_to_wait`.
cdef uint32_t repetition_flags(const Command* command, bint blocks) noexcept nogil
cdef const Envelope* repetition_envelope(const Command* command, bint blocks) noexcept nogil
