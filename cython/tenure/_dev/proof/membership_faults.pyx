"""Simulates an operator who changes the membership: adds spare processes as learners or voters, and promotes, demotes or
removes members. Several changes at once go through a joint configuration, which ends automatically or by a further change. The
number of voters never falls below `Profile.least_voters`.

A `Fault` encodes the changes in two fields:

    value = up to three changes of one byte each, lowest first: (ChangeKind + 1) << 4 | id;  0 = leave the joint configuration
    direction = Transition

A removed process keeps running, as a real one may. It may be added again, with the log that it has.
"""

from libc.stdint cimport int32_t, int64_t, uint8_t, uint64_t
from libc.string cimport memset

from tenure._dev.proof.raft.compiled cimport (
    ids_contain, raft_has_caught_up, raft_is_blank, raft_propose_conf_change, raft_refusal,
)
from tenure._dev.proof.raft.types cimport (
    CHANGE_ADD_LEARNER, CHANGE_ADD_VOTER, CHANGE_REMOVE, OK, REFUSED_LOST_DISK, TRANSITION_AUTO, TRANSITION_EXPLICIT,
    TRANSITION_IMPLICIT, ConfChange, Configuration,
)
from tenure._dev.proof.world cimport (
    FAULT_CONF_CHANGE, INPUT_CONF_CHANGE, Fault, Member, World, clock_now, random_below, world_record_input,
)


cdef int64_t pack_change(int kind, uint64_t id) noexcept nogil:
    return <int64_t>(((kind + 1) << 4) | <int>id)


cdef int64_t choose_change(World* w, const Configuration* c, uint64_t id, int32_t* voters) noexcept nogil:
    """Choose a valid change for this process; 0 = none. `voters` counts the voters that would remain."""
    cdef uint64_t* rng = &w.faults_random
    cdef bint votes = ids_contain(c.voters, c.voters_count, id)
    cdef bint learns = ids_contain(c.learners, c.learners_count, id)
    cdef int64_t draw = random_below(rng, 4)
    if votes:
        if voters[0] <= w.profile.least_voters:
            return 0
        voters[0] -= 1
        return pack_change(CHANGE_ADD_LEARNER if draw == 0 else CHANGE_REMOVE, id)
    if learns and draw == 0:
        return pack_change(CHANGE_REMOVE, id)
    if w.profile.founding and (w.members[id - 1].wiped or not learns):
        return 0 if w.members[id - 1].wiped else pack_change(CHANGE_ADD_LEARNER, id)  # no id is reused; join as a learner
    if learns or draw < 2:
        voters[0] += 1
        return pack_change(CHANGE_ADD_VOTER, id)
    return pack_change(CHANGE_ADD_LEARNER, id)


cdef bint draw_membership_change(World* w, Fault* fault, const Configuration* c) noexcept nogil:
    """Returns False if no change is possible now."""
    cdef uint64_t* rng = &w.faults_random
    cdef int32_t voters = c.voters_count, wanted = 1, i, taken = 0
    cdef int64_t change
    cdef uint64_t id, first = <uint64_t>random_below(rng, w.count)
    fault.direction = TRANSITION_AUTO
    if c.outgoing_count:
        return True     # leave the joint configuration; the core refuses if it leaves automatically
    if any_voter_lost_disk(w, c):
        return False    # all other voters are needed until the lost one is replaced
    if random_below(rng, 100) < w.profile.joint_percent:
        wanted = 1 + <int32_t>random_below(rng, 3)
        fault.direction = TRANSITION_IMPLICIT if random_below(rng, 2) else TRANSITION_EXPLICIT
    for i in range(w.count):
        id = (first + <uint64_t>i) % <uint64_t>w.count + 1
        change = choose_change(w, c, id, &voters)
        if change != 0:
            fault.value |= change << (8 * taken)
            taken += 1
            if taken == wanted:
                break
    return taken > 0


cdef bint any_voter_lost_disk(const World* w, const Configuration* c) noexcept nogil:
    cdef int32_t i
    for i in range(c.voters_count):
        if w.profile.founding and disk_is_blank(&w.members[c.voters[i] - 1]):
            return True
    return False


cdef bint does_other_voter_know_configuration(const World* w, const Configuration* c, const Member* m) noexcept nogil:
    """Whether a voter other than `m` has stored that the last change is committed.

    Until then, the others act on the configuration before it, which may not be able to spare `m`.
    """
    cdef const Member* voter
    cdef int32_t i
    for i in range(c.voters_count):
        voter = &w.members[c.voters[i] - 1]
        if voter != m and max(voter.hard.commit, voter.durable_offset) >= w.max_conf_change_index:
            return True
    return False


cdef bint can_lose_disk(World* w, const Member* m, const Member* leader) noexcept nogil:
    """Whether `m` may lose its disk: founding is on, and no acknowledged write would be lost, whatever else crashes."""
    cdef const Configuration* c
    if not w.profile.founding or m.wiped:
        return False
    if w.max_applied == 0:      # the group is not founded yet
        if w.founder_lost_disk or m.at >= w.profile.members:
            return False
        w.founder_lost_disk = True
        return True
    if leader == NULL or leader.raft.configuration_index < w.max_conf_change_index:
        return False
    if leader.raft.pending_change_index > leader.raft.log.applied:
        return False    # a pending change may need this member
    c = &leader.raft.configuration
    if c.outgoing_count or c.voters_count < 3 or any_voter_lost_disk(w, c):
        return False
    return ids_contain(c.voters, c.voters_count, m.id) and does_other_voter_know_configuration(w, c, m)


cdef bint draw_voter_replacement(World* w, Fault* fault, Member* leader) noexcept nogil:
    """Replaces a voter that lost its disk: a spare becomes a learner, then takes its place in one joint change. Turns
    `fault` into that change. Returns False if no replacement is needed or possible yet.
    """
    cdef const Configuration* c = &leader.raft.configuration
    cdef uint64_t lost = 0, id
    cdef int32_t i
    fault.kind = FAULT_CONF_CHANGE
    fault.direction = TRANSITION_AUTO
    for i in range(c.voters_count):
        if raft_refusal(leader.raft, c.voters[i]) == REFUSED_LOST_DISK:
            lost = c.voters[i]
    if lost == 0 or c.outgoing_count:
        return False
    for i in range(c.learners_count):
        id = c.learners[i]
        if not w.members[id - 1].wiped and raft_has_caught_up(leader.raft, id, clock_now(w, leader)):
            fault.value = pack_change(CHANGE_ADD_VOTER, id) | pack_change(CHANGE_REMOVE, lost) << 8
            return True
    if c.learners_count:
        return False    # the learner has not caught up
    for i in range(w.count):
        if not w.members[i].wiped and w.members[i].alive and raft_is_blank(w.members[i].raft):
            fault.value = pack_change(CHANGE_ADD_LEARNER, <uint64_t>i + 1)
            return not ids_contain(c.voters, c.voters_count, <uint64_t>i + 1)
    return False


cdef void propose_membership_change(World* w, Member* m, const Fault* fault) noexcept nogil:
    cdef ConfChange change
    cdef int64_t left = fault.value
    cdef uint64_t index = 0
    cdef int32_t refused = OK
    if not m.alive or m.paused:
        return
    memset(&change, 0, sizeof(change))
    change.transition = <uint8_t>fault.direction
    while left != 0:
        change.changes[change.count].id = <uint64_t>(left & 15)
        change.changes[change.count].kind = <uint8_t>(((left >> 4) & 15) - 1)
        change.count += 1
        left >>= 8
    world_record_input(w, INPUT_CONF_CHANGE, m, fault.value, fault.direction)
    raft_propose_conf_change(m.raft, &change, host_read_clock(w, m), &index, &refused)
    host_after_input(w, m)
