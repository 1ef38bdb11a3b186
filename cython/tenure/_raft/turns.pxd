"""When a voter stands for election after its leader has fallen silent. See `turns.pyx`.

Voters campaign one after another, in a fixed order. A voter's *turn* is its moment to campaign. After two election timeouts
without a leader, the turns end and random timeouts apply.
"""

from libc.stdint cimport int32_t, uint64_t

from tenure._raft.state cimport Raft


# Whether the fixed order of turns decides when this member campaigns. Otherwise the random election timeout does.
cdef bint takes_turns(const Raft* r) noexcept nogil
# Whether the turn of `voter` comes before this member's.
cdef bint goes_first(const Raft* r, uint64_t voter) noexcept nogil
# Ticks until this member's next turn to campaign, or until random timeouts take over if that is sooner; 0 = now.
cdef int32_t ticks_until_turn(const Raft* r) noexcept nogil
