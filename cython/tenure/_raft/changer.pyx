"""How one configuration becomes the next (Ongaro's dissertation, section 4; etcd/raft's confchange).

A simple change adds or removes at most one voter, so that every old majority shares a member with every new majority.
Any other change goes through a joint configuration. There a decision needs a majority of both *halves*, the incoming voters
(B) and the outgoing voters (A):

    (A)  --enter joint-->  (B, A)  --leave joint-->  (B)

A member that is demoted while it is still an outgoing voter waits in `learners_next` until the joint configuration ends. The
steps of a change are applied in order, and either all of them take effect or none. The functions are pure and
thread-safe. Groups are small, so sets are sorted arrays.

    learners & (voters | outgoing) = 0      learners_next <= outgoing - voters      not joint => no learners_next, no auto_leave
"""

from libc.stdint cimport int32_t, uint64_t
from libc.string cimport memmove, memset

from tenure._raft.types cimport (
    CHANGE_ADD_LEARNER, CHANGE_ADD_VOTER, CHANGE_REMOVE, CHANGE_UPDATE, ERR_ALREADY_JOINT, ERR_BAD_CHANGE,
    ERR_JOINT_WITHOUT_VOTERS, ERR_NEEDS_JOINT, ERR_NOT_JOINT, ERR_NO_VOTERS, ERR_SIMPLE_IN_JOINT, ERR_TOO_MANY_MEMBERS,
    MAX_CHANGES, MAX_MEMBERS, NO_MEMBER, OK, TRANSITION_AUTO, TRANSITION_EXPLICIT, ConfChange, Configuration, MemberChange,
)


# ------------------------------------------------------------------------------------------------------- sets of members

cdef int32_t ids_lower_bound(const uint64_t* ids, int32_t count, uint64_t id) noexcept nogil:
    """The position of `id` in the sorted array, or the position at which to insert it."""
    cdef int32_t at = 0
    while at < count and ids[at] < id:
        at += 1
    return at


cdef bint ids_contain(const uint64_t* ids, int32_t count, uint64_t id) noexcept nogil:
    cdef int32_t at = ids_lower_bound(ids, count, id)
    return at < count and ids[at] == id


cdef bint ids_insert(uint64_t* ids, int32_t* count, uint64_t id) noexcept nogil:
    """Insert `id` into the sorted array, unless it is present. Returns False if the array is full."""
    cdef int32_t at = ids_lower_bound(ids, count[0], id)
    if at < count[0] and ids[at] == id:
        return True
    if count[0] == MAX_MEMBERS:
        return False
    memmove(&ids[at + 1], &ids[at], <size_t>(count[0] - at) * sizeof(uint64_t))
    ids[at] = id
    count[0] += 1
    return True


cdef void ids_remove(uint64_t* ids, int32_t* count, uint64_t id) noexcept nogil:
    cdef int32_t at = ids_lower_bound(ids, count[0], id)
    if at < count[0] and ids[at] == id:
        memmove(&ids[at], &ids[at + 1], <size_t>(count[0] - at - 1) * sizeof(uint64_t))
        count[0] -= 1
        ids[count[0]] = 0


cdef bint are_ids_sorted(const uint64_t* ids, int32_t count) noexcept nogil:
    cdef int32_t i
    if count < 0 or count > MAX_MEMBERS:
        return False
    for i in range(count):
        if ids[i] == NO_MEMBER or (i > 0 and ids[i] <= ids[i - 1]):
            return False
    return True


# -------------------------------------------------------------------------------------------------------- configurations

cdef bint is_joint(const Configuration* c) noexcept nogil:
    return c.outgoing_count > 0


cdef bint is_tracked(const Configuration* c, uint64_t id) noexcept nogil:
    return (
        ids_contain(c.voters, c.voters_count, id)
        or ids_contain(c.outgoing, c.outgoing_count, id)
        or ids_contain(c.learners, c.learners_count, id)
    )


cdef bint configuration_is_sane(const Configuration* c) noexcept nogil:
    cdef int32_t i
    if not (
        are_ids_sorted(c.voters, c.voters_count)
        and are_ids_sorted(c.outgoing, c.outgoing_count)
        and are_ids_sorted(c.learners, c.learners_count)
        and are_ids_sorted(c.learners_next, c.learners_next_count)
    ):
        return False
    for i in range(c.learners_count):
        if ids_contain(c.voters, c.voters_count, c.learners[i]):
            return False
        if ids_contain(c.outgoing, c.outgoing_count, c.learners[i]):
            return False
    if c.learners_count + c.learners_next_count > MAX_MEMBERS:
        return False
    for i in range(c.learners_next_count):
        if not ids_contain(c.outgoing, c.outgoing_count, c.learners_next[i]):
            return False
        if ids_contain(c.voters, c.voters_count, c.learners_next[i]):
            return False
    return is_joint(c) or not c.auto_leave


cdef int32_t count_changed_voters(const Configuration* a, const Configuration* b) noexcept nogil:
    """Count the incoming voters that are in only one of the two configurations."""
    cdef int32_t i, moved = 0
    for i in range(a.voters_count):
        moved += not ids_contain(b.voters, b.voters_count, a.voters[i])
    for i in range(b.voters_count):
        moved += not ids_contain(a.voters, a.voters_count, b.voters[i])
    return moved


# --------------------------------------------------------------------------------------------------------------- changes

cdef void begin_change(ChangeResult* into, const Configuration* c) noexcept nogil:
    memset(into, 0, sizeof(ChangeResult))
    into.configuration = c[0]


cdef void record_dropped_member(ChangeResult* into, uint64_t id) noexcept nogil:
    cdef int32_t i
    for i in range(into.dropped_count):
        if into.dropped[i] == id:
            return
    into.dropped[into.dropped_count] = id     # fits: each of at most MAX_CHANGES changes drops at most one member
    into.dropped_count += 1


cdef void remove_member(ChangeResult* into, uint64_t id, bint permanently) noexcept nogil:
    cdef Configuration* c = &into.configuration
    if not is_tracked(c, id):
        return
    ids_remove(c.voters, &c.voters_count, id)
    ids_remove(c.learners, &c.learners_count, id)
    ids_remove(c.learners_next, &c.learners_next_count, id)
    if permanently and not is_tracked(c, id):
        record_dropped_member(into, id)


cdef bint make_voter(Configuration* c, uint64_t id) noexcept nogil:
    ids_remove(c.learners, &c.learners_count, id)
    ids_remove(c.learners_next, &c.learners_next_count, id)
    return ids_insert(c.voters, &c.voters_count, id)


cdef bint make_learner(ChangeResult* into, uint64_t id) noexcept nogil:
    cdef Configuration* c = &into.configuration
    if ids_contain(c.learners, c.learners_count, id):
        return True
    remove_member(into, id, False)
    if ids_contain(c.outgoing, c.outgoing_count, id):
        return ids_insert(c.learners_next, &c.learners_next_count, id)
    return ids_insert(c.learners, &c.learners_count, id)


cdef int apply_member_changes(ChangeResult* into, const MemberChange* changes, int32_t count) noexcept nogil:
    cdef bint enough = True
    cdef int32_t i
    if count < 0 or count > MAX_CHANGES:
        return ERR_BAD_CHANGE
    for i in range(count):
        if changes[i].id == NO_MEMBER:
            continue
        if changes[i].kind == CHANGE_ADD_VOTER:
            enough = make_voter(&into.configuration, changes[i].id)
        elif changes[i].kind == CHANGE_ADD_LEARNER:
            enough = make_learner(into, changes[i].id)
        elif changes[i].kind == CHANGE_REMOVE:
            remove_member(into, changes[i].id, True)
        elif changes[i].kind != CHANGE_UPDATE:
            return ERR_BAD_CHANGE
        if not enough:
            return ERR_TOO_MANY_MEMBERS
    # The members in `learners_next` must fit into `learners` when the joint configuration is left.
    if into.configuration.learners_count + into.configuration.learners_next_count > MAX_MEMBERS:
        return ERR_TOO_MANY_MEMBERS
    return ERR_NO_VOTERS if into.configuration.voters_count == 0 else OK


cdef int change_simple(
        const Configuration* c, const MemberChange* changes, int32_t count, ChangeResult* into) noexcept nogil:
    cdef int code
    if is_joint(c):
        return ERR_SIMPLE_IN_JOINT
    begin_change(into, c)
    code = apply_member_changes(into, changes, count)
    if code == OK and count_changed_voters(c, &into.configuration) > 1:
        code = ERR_NEEDS_JOINT
    return code


cdef int change_enter_joint(
        const Configuration* c, bint auto_leave, const MemberChange* changes, int32_t count, ChangeResult* into) noexcept nogil:
    cdef Configuration* joint = &into.configuration
    cdef int32_t i
    if is_joint(c):
        return ERR_ALREADY_JOINT
    if c.voters_count == 0:
        return ERR_JOINT_WITHOUT_VOTERS
    begin_change(into, c)
    for i in range(c.voters_count):
        joint.outgoing[i] = c.voters[i]
    joint.outgoing_count = c.voters_count
    joint.auto_leave = auto_leave
    return apply_member_changes(into, changes, count)


cdef int change_leave_joint(const Configuration* c, ChangeResult* into) noexcept nogil:
    cdef Configuration* final = &into.configuration
    cdef int32_t i
    if not is_joint(c):
        return ERR_NOT_JOINT
    begin_change(into, c)
    for i in range(c.learners_next_count):
        if not ids_insert(final.learners, &final.learners_count, c.learners_next[i]):
            return ERR_TOO_MANY_MEMBERS
    memset(final.outgoing, 0, sizeof(final.outgoing))
    memset(final.learners_next, 0, sizeof(final.learners_next))
    final.outgoing_count = final.learners_next_count = 0
    final.auto_leave = False
    return OK


cdef int change_apply(const Configuration* c, const ConfChange* change, ChangeResult* into) noexcept nogil:
    if change.count == 0:
        return change_leave_joint(c, into) if change.transition == TRANSITION_AUTO else ERR_BAD_CHANGE
    if change.transition != TRANSITION_AUTO or change.count > 1:
        return change_enter_joint(
            c, change.transition != TRANSITION_EXPLICIT, change.changes, change.count, into)
    return change_simple(c, change.changes, change.count, into)
