"""Turns (rule 21 in docs/internals/lease-safety.md): voters that lose their leader stand for election one after another.

Random timeouts add a third of the election timeout T to a failover on average, only to keep candidates apart. The voters
know each other, so a fixed order can keep them apart without that delay:

    order       the voters without the leader, by id, rotated by term + group
    first turn  T + TURN_MARGIN_TICKS + position x T / 10 of silence
    next turns  the order repeats after every voter has had its turn, until 2 T of silence

A turn only asks for pre-votes, which does not advance the term. So a voter that is behind or dead costs one turn (H61).
Promises, votes and the comparison of logs are untouched (H59). The rotation keeps one server from becoming the leader of all
groups.

Over slow links, turns overlap, and two pre-candidates would split the vote every time. So a pre-candidate that grants a
pre-vote to an earlier voter gives up its own turns (H62).
"""

from libc.stdint cimport int32_t, int64_t, uint64_t

from tenure._raft.state cimport Raft
from tenure._raft.types cimport NO_MEMBER

cdef enum:
    # Delays the first turn beyond the election timeout. Otherwise a voter whose ticks lag would still consider the
    # leader alive, and ignore the first pre-vote (H60).
    TURN_MARGIN_TICKS = 2
    TURNS_PER_TIMEOUT = 10


cdef bint is_taking_turns(const Raft* r) noexcept nogil:
    """Whether the fixed order of turns decides when this member campaigns. Otherwise the random election timeout does."""
    return (
        r.config.campaigns_in_turns
        and r.config.pre_vote
        and r.heard_leader != NO_MEMBER
        and r.configuration.outgoing_count == 0
        and r.leader_silent_ticks < 2 * <int64_t>r.config.election_ticks
    )


cdef int64_t turn_position(const Raft* r, uint64_t id, int64_t* count) noexcept nogil:
    """A voter's position in the order in which voters campaign. `count` receives the number of positions."""
    cdef int64_t rank = 0
    cdef uint64_t voter
    cdef int32_t i
    count[0] = 0
    for i in range(r.configuration.voters_count):
        voter = r.configuration.voters[i]
        count[0] += voter != r.heard_leader
        rank += voter != r.heard_leader and voter < id
    count[0] = max(1, count[0])     # avoids a division by zero when the leader is the only voter
    return (rank + count[0] - <int64_t>((r.term + r.config.group) % <uint64_t>count[0])) % count[0]


cdef bint has_earlier_turn(const Raft* r, uint64_t voter) noexcept nogil:
    """Whether the turn of `voter` comes before this member's."""
    cdef int64_t count
    return turn_position(r, voter, &count) < turn_position(r, r.config.id, &count)


cdef int32_t ticks_until_turn(const Raft* r) noexcept nogil:
    """Ticks until this member's next turn to campaign, or until random timeouts take over if that is sooner; 0 = now."""
    cdef int64_t count, timeout = r.config.election_ticks, step = max(1, timeout // TURNS_PER_TIMEOUT)
    cdef int64_t left = timeout + TURN_MARGIN_TICKS + turn_position(r, r.config.id, &count) * step - r.leader_silent_ticks
    if left < 0:
        left = count * step - 1 - (-left - 1) % (count * step)
    return <int32_t>min(left, 2 * timeout - r.leader_silent_ticks)
