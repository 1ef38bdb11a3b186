# `Replica`: a host's state for one of its groups. Loop thread only after startup.
#
# Group 0 is the host's first group. It defines the membership of all groups (see `group_sync.pyx`), and is the only one
# that front ends use.

from tenure._host.group.compiled cimport Member

cdef struct Replica:
    Member* member
    # Runs requests on the leader, which then logs only their effects. Null if the state machine has no such step, and
    # runs its commands in `apply`.
    Evaluator* evaluator
    Forwarder* forwarder
    PeerRequests* peer_requests
    bint awake                  # the group may have work, so the loop's next pass visits it
