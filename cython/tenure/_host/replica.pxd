"""What a host has of each of its groups. The loop's thread; the opener before it.

Group 0 is the host's own: it says who belongs to all (see `group_sync.pyx`), and clients of other protocols meet no other.
"""

from tenure._host.evaluator cimport Evaluator
from tenure._host.forwarder cimport Forwarder
from tenure._host.member cimport Member

cdef struct Replica:
    Member* member
    Evaluator* evaluator        # null: the machine decides in apply
    Forwarder* forwarder
    bint awake                  # something may have happened to it since its last turn
