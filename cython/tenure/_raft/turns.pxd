"""When a voter stands for election after its leader has fallen silent. See `turns.pyx`."""

from libc.stdint cimport int32_t, uint64_t

from tenure._raft.state cimport Raft


# Whether turns decide now. Otherwise the random timeout does.
cdef bint takes_turns(const Raft* r) noexcept nogil
# Whether that voter's turn comes before this member's.
cdef bint goes_first(const Raft* r, uint64_t voter) noexcept nogil
# Ticks until this member's next turn, or until the turns end; 0: it is its turn.
cdef int32_t ticks_until_turn(const Raft* r) noexcept nogil
