# How a Redis command is sent to the leader again, so that a retry means the same as the first attempt. Any thread.

from libc.stdint cimport uint32_t

from tenure._host.requests.repetition cimport Envelope
from tenure._redis.compiled cimport Command

# The SubmitFlags and the envelope of a command for the forwarder. `blocks`: see `asks_to_wait`.
cdef uint32_t repetition_flags(const Command* command, bint blocks) noexcept nogil
cdef const Envelope* repetition_envelope(const Command* command, bint blocks) noexcept nogil
