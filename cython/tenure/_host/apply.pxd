"""The apply loop of one member. Only the host's loop thread calls it, without the GIL.

The *Python thread* applies the entries of a state machine that is written in Python (`python_machine.pyx`).
"""

from libc.stdint cimport int64_t, uint64_t

from tenure._host.state.member_state cimport Applied, Member

# Records that the Python thread has applied all entries up to `index`, and answers their callers. `results` has one result
# for each entry, in log order. Takes ownership of the results' values.
cdef void member_applied(Member* m, uint64_t index, Applied* results, size_t count, int64_t now_ns) noexcept nogil
# Handles each Ready (a batch of work from the Raft core), and applies entries until `deadline_ns` (CLOCK_MONOTONIC).
# Returns whether work is left.
cdef bint member_process(Member* m, int64_t now_ns, int64_t deadline_ns) noexcept nogil
# Hands Raft's queued messages to the transport ahead of `member_process`, which must still be called. Sends nothing if
# there are entries to write or apply, or if the role or leader has changed. Returns whether the messages were sent.
cdef bint member_send_early(Member* m, int64_t now_ns) noexcept nogil
