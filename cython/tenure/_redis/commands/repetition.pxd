# Resends a Redis command to the leader, so that a retry means the same as the first attempt. Thread-safe.

from libc.stdint cimport uint32_t

from tenure._host.requests.repetition cimport Envelope
from tenure._redis.compiled cimport Command

# These return a command's SubmitFlags and envelope for the forwarder. `blocks` is the result of `request_may_block`.
cdef uint32_t retry_flags(const Command* command, bint blocks) noexcept nogil
cdef const Envelope* retry_envelope(const Command* command, bint blocks) noexcept nogil
