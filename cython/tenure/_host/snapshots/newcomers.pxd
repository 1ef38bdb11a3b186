# Makes a leader with a Python state machine send its state, where its log would give a peer another. Loop thread only.

from tenure._host.state.compiled cimport Member
from tenure._raft.types cimport Message

# Call for each message before it is sent. Returns True if it must be dropped, because the peer is to get a later snapshot.
cdef bint newcomers_hold_back(Member* m, const Message* message) noexcept nogil
