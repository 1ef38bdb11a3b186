"""The Raft core: consensus and lease rules, without threads, clocks or I/O.

These files are one extension module. Each comes after those that it needs.
"""

include "changer.pyx"              # how one configuration becomes the next
include "progress.pyx"             # a member as its leader sees it
include "quorum.pyx"               # quorum arithmetic
include "lease_rule.pyx"           # the leader's lease
include "log.pyx"                  # the replicated log
include "group_time.pyx"           # the group's time
include "outbox.pyx"               # how messages leave
include "promise.pyx"              # this member's promise not to vote
include "granting.pyx"             # the leader's side of grants
include "holding.pyx"              # a follower's side of grants
include "membership_status.pyx"    # the founding entry, and lost acknowledgements
include "reads.pyx"                # ReadIndex
include "freshness.pyx"            # the bound behind reads with `max_age`
include "leader_check.pyx"         # stops a follower whose leader lacks a committed entry
include "replication.pyx"          # log replication
include "turns.pyx"                # the order in which voters stand for election
include "election.pyx"             # elections
include "admission.pyx"            # how a group is founded, and how a member returns
include "backlog.pyx"              # a leader whose messages are answered too late
include "conf_change.pyx"          # changes of membership as bytes
include "contact.pyx"              # postpones timeouts while a frame arrives
include "membership.pyx"           # changes of membership
include "raft.pyx"                 # inputs, terms and the Ready
