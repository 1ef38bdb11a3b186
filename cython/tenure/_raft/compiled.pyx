"""The Raft core: consensus and lease rules, without threads, clocks or I/O.

These files form one extension module, and are listed in dependency order.
"""

include "changer.pyx"              # how one configuration becomes the next
include "progress.pyx"             # the leader's view of each member
include "quorum.pyx"               # quorum arithmetic
include "lease_rule.pyx"           # the leader's lease
include "log.pyx"                  # the replicated log
include "group_time.pyx"           # the group's time
include "outbox.pyx"               # outgoing messages
include "promise.pyx"              # this member's promise not to vote
include "granting.pyx"             # the leader's side of grants
include "holding.pyx"              # a follower's side of grants
include "membership_status.pyx"    # the founding entry, and lost acknowledgements
include "vote_floor.pyx"           # what a member that began blank demands of candidates
include "catch_up.pyx"             # whether a learner may become a voter
include "reads.pyx"                # ReadIndex
include "freshness.pyx"            # the staleness bound for reads with `max_age`
include "leader_check.pyx"         # stops a follower whose leader lacks a committed entry
include "replication.pyx"          # log replication
include "turns.pyx"                # the order in which voters stand for election
include "election.pyx"             # elections
include "admission.pyx"            # founding a group, and detecting lost data
include "backlog.pyx"              # makes a backlogged leader step down
include "conf_change.pyx"          # encoding of membership changes
include "contact.pyx"              # postpones timeouts while a frame arrives
include "membership.pyx"           # changes of membership
include "raft.pyx"                 # inputs, terms and the Ready
