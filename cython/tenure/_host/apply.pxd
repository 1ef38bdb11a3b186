"""The apply loop of one member. Only the host's loop thread calls it, without the GIL."""

from libc.stdint cimport int64_t, uint64_t

from tenure._host.member_state cimport Applied, Member

# The Python thread applied everything up to `index`; one result an entry, in order. Takes the values over.
cdef void member_applied(Member* m, uint64_t index, Applied* results, size_t count, int64_t now_ns) noexcept nogil
# Handles every Ready and applies until `deadline_ns` (CLOCK_MONOTONIC); True when something is left to do.
cdef bint member_process(Member* m, int64_t now_ns, int64_t deadline_ns) noexcept nogil
# Hands the waiting messages to the transport, unless there are entries to write or apply. Returns whether it did.
# `member_process` must follow.
cdef bint member_send_early(Member* m, int64_t now_ns) noexcept nogil
