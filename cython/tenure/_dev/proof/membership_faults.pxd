"""Membership changes as simulator faults: one number encodes the members to add, promote, demote and remove.

    value = up to three changes of one byte each, lowest first: (ChangeKind + 1) << 4 | id;  0 = leave the joint configuration
    direction = Transition
"""

from libc.stdint cimport int64_t

from tenure._dev.proof.raft.types cimport Configuration
from tenure._dev.proof.world cimport Fault, Member, World

cdef bint changes_decide(World* w, Fault* fault, const Configuration* c) noexcept nogil    # False: nothing to change now
# Whether `m` may lose its disk: founding is on, and no acknowledged write would be lost, whatever else crashes.
cdef bint changes_can_spare(World* w, const Member* m, const Member* leader) noexcept nogil
# Replaces a voter that lost its disk: a spare becomes a learner, then takes its place in one joint change. Turns the
# fault into that change. False: there is nothing to replace, or it cannot be done yet.
cdef bint changes_replace(World* w, Fault* fault, Member* leader) noexcept nogil
cdef void changes_propose(World* w, Member* m, const Fault* fault) noexcept nogil
