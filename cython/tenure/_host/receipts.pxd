"""Tells readers under a grant what the log has received (rule 15 in docs/internals/lease-safety.md). Loop thread only."""

from tenure._host.member_state cimport Member
from tenure._raft.types cimport Ready

cdef void receipts_publish(Member* m, const Ready* ready) noexcept nogil    # before any message of `ready` leaves
