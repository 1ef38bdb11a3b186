# Resends a Redis command to the leader, so that a retry means the same as the first attempt. Thread-safe.

from libc.stdint cimport uint32_t

from tenure._host.requests.repetition cimport Envelope
from tenure._redis.compiled cimport Command

# These return a command's SubmitFlags and envelope for the forwarder. `blocks` is the result of `asks_to_wait`.
cdef uint32_t repetition_flags(const Command* command, bint blocks) noexcept nogil
cdef const Envelope* repetition_envelope(const Command* command, bint blocks) noexcept nogil
