"""A member: one group's Raft core on this host.

These files form one extension module, and are listed in dependency order.
"""

include "divergence.pyx"      # detects a state that differs from the leader's
include "receipts.pyx"        # shows received entries to readers under a grant
include "member.pyx"          # drives Raft, and dispatches each Ready
include "health.pyx"          # checks the link to the leader, and the disk
include "shared_reads.pyx"    # exchanges which keys were read, for eviction
include "timekeeper.pyx"      # the group's time
