# Sends a snapshot to a peer whose Python state machine could diverge by replaying old entries. Loop thread only.

from tenure._host.state.compiled cimport Member
from tenure._raft.types cimport Message

# Call for each message before it is sent. Returns True if it must be dropped, because the peer needs a newer snapshot.
cdef bint hold_back_for_snapshot(Member* m, const Message* message) noexcept nogil
