"""Tells threads that read under a grant which entries this member's log has received. Loop thread only.

A *grant* is the leader's permission for a follower to read locally. See rule 15 in docs/internals/lease-safety.md.
"""

from tenure._host.state.member_state cimport Member
from tenure._raft.types cimport Ready

cdef void receipts_publish(Member* m, const Ready* ready) noexcept nogil    # call before any message of `ready` is sent
