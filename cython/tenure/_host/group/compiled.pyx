"""A member: one group's Raft core on this host.

These files are one extension module. Each comes after those that it needs.
"""

include "divergence.pyx"      # detects a state that differs from the leader's
include "receipts.pyx"        # shows received entries to readers under a grant
include "member.pyx"          # feeds Raft, and hands on each Ready
include "health.pyx"          # checks the link to the leader, and the disk
include "shared_reads.pyx"    # exchanges which keys were read, for eviction
include "timekeeper.pyx"      # the group's time
