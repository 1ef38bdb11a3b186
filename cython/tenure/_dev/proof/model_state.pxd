"""The state of the lease model: plain structs, compared and hashed byte by byte. This module has no code.

The model is written from the rules, not from the core. `docs/internals/model.md` explains what it abstracts.

No field holds an instant. A deadline is the time left on the clock of the member that waits for it, or 0 once it has passed.
One step of true time advances each clock by SLOW_CLOCK_RATE or FAST_CLOCK_RATE, the extremes for a rate error of r = 1/8. A
promise lasts `steps` times FAST_CLOCK_RATE, so a lease lasts `steps` times SLOW_CLOCK_RATE: D (1 - r) / (1 + r).

Members are numbered from 0, and a set of them is a bit mask. A field that may be empty holds the number plus one.
"""

from libc.stdint cimport uint8_t, uint16_t, uint64_t

from tenure._core.vec cimport Vec

cdef enum:
    MODEL_MAX_MEMBERS = 4
    MODEL_MAX_TERMS = 3
    MODEL_MAX_ENTRIES = 5
    SLOW_CLOCK_RATE = 7
    FAST_CLOCK_RATE = 9
    ENDLESS_LEASE = 255    # a lease that never expires; only if a guard is missing
    UNLIMITED_BUDGET = 15  # a budget that never runs out

cdef enum Role:
    FOLLOWER
    CANDIDATE
    LEADER

cdef enum Gap:          # one bit each: the guard that is missing
    GAP_H01
    GAP_H02
    GAP_H03_WORD
    GAP_H03_RESUME
    GAP_H03_LATE
    GAP_H04_WAIT
    GAP_H04_BOUND
    GAP_H04_WIPED
    GAP_H05
    GAP_H06
    GAP_H07
    GAP_H08
    GAP_H10
    GAP_H11
    GAP_H12
    GAP_H13
    GAP_H14
    GAP_H15
    GAP_H16_HALF
    GAP_H16_SWITCH
    GAP_H17_APPLIED
    GAP_H17_CARRIED
    GAP_H17_CAMPAIGN
    GAP_H17_DURABLE
    GAP_H18_LEARNER
    GAP_H18_FORGET
    GAP_H19
    GAP_H20
    GAP_H21
    GAP_H36
    GAP_H37
    GAP_H38
    GAP_H39
    GAP_H41_FIRST
    GAP_H41_APPLIED
    GAP_H41_LATER
    GAP_H42_VOTE
    GAP_H42_BOUND
    GAP_H43
    GAP_H44
    GAP_H73_LEARNER
    GAP_H73_BLANK
    GAP_H76

cdef enum Change:       # bit positions in the mask of membership changes that the model allows
    CHANGE_REMOVE           # a voter leaves
    CHANGE_ADD              # an outsider becomes a voter
    CHANGE_PROMOTE          # a learner becomes a voter
    CHANGE_DEMOTE           # a voter becomes a learner
    CHANGE_JOINT_SHRINK     # joint change to a single voter
    CHANGE_JOINT_GROW       # joint change that makes all members voters
    CHANGE_JOINT_SWAP       # joint change that replaces a voter

cdef enum StepKind:     # the kind of a step; the comments explain a to d of `Action`, where a is usually the member
    START                   # the initial state
    TICK                    # a: two bits per member's clock: 0 slow, 1 fast, 2 stopped
    CAMPAIGN
    VOTE                    # a votes for b
    REFUSE_VOTE             # a hears b's higher term and refuses its vote
    WIN_ELECTION
    LEARN_TERM              # a hears of b's higher term
    STEP_DOWN               # a steps down; unless b is 0, a sends TimeoutNow to member b - 1
    BROADCAST               # a; b: the commit index is left out
    RECEIVE                 # a receives c entries of term b's append; d: whether a promises
    REPLY                   # a receives b's reply
    COMMIT                  # a commits up to index b
    APPLY                   # a applies b
    WRITE
    TRANSFER                # a to b
    ABORT_TRANSFER
    TIMEOUT_NOW             # a receives the TimeoutNow of term b
    RESTART
    PERSIST                 # a persists its promise bound
    PROPOSE                 # a; b: the change, c: its member
    LEAVE_JOINT
    FORGET_LEADER
    COMPUTE_EXTENSION       # a computes a lease extension
    PUBLISH_EXTENSION       # a publishes that extension
    CALL                    # a read begins on a
    CHECK_LEASE             # the read checks the lease word
    LOAD                    # the read loads the applied index
    WIPE
    GIVE_GRANT              # a gives b a grant
    CLEAR_GRANT             # a clears its grant word, and b learns of that
    ACCEPT_LATE_GRANT       # a accepts a late copy of its grant
    STEP_KIND_COUNT

cdef enum Invariant:
    NO_VIOLATION
    TWO_LEASES              # never two members with a valid lease
    COMMIT_UNDER_LEASE      # never a committed entry of a higher term while a lower term's lease is valid
    HOLDER_BEHIND           # a valid lease's holder has applied whatever was applied, acknowledged or shown
    STALE_READ              # a read returns at least the index that any member had applied when the read began
    DIVERGENCE              # Raft: one entry per index, and no committed entry is lost
    GRANT_BEHIND            # the holder of a valid grant has received whatever was applied anywhere

# An entry of the log: bits 0-2 its term, bit 3 set for a change of membership, then three masks of four bits each: voters,
# outgoing voters (joint when not empty), learners. A configuration is such an entry, and the initial one has term 0.
ctypedef uint16_t LogEntry

ctypedef struct Peer:       # a leader's view of one member, in the leader's current term
    uint8_t match           # entries that the member has acknowledged; the acknowledgement may still be in flight
    uint8_t reply           # remaining lease time from the in-flight reply
    uint8_t until           # remaining lease time from received replies

ctypedef struct IssuedGrant:  # the granter's record of a grant; survives role changes
    uint8_t left              # remaining time; 0 = no grant
    uint8_t received          # entries that its holder has reported

ctypedef struct Member:
    # On disk
    uint8_t term
    uint8_t voted                       # in this term, for any candidate
    uint8_t length                      # of the log
    uint8_t durable_commit              # the commit index that is certain to survive a crash
    uint8_t bound_durable               # whether the bound on its promises is durable (H04)
    uint8_t blank                       # whether it has lost its disk; it then never votes or stores entries
    LogEntry log[5]
    # In memory, lost by a restart
    uint8_t commit
    uint8_t applied
    uint8_t role
    uint8_t votes_granted               # candidate: the members that voted for it
    uint8_t release_term                # candidate: the term whose leader released it to campaign, or 0
    uint8_t term_start_index            # leader: its first entry of this term
    uint8_t lease_disabled              # leader: the lease is disabled for the rest of the term
    uint8_t transferring                # leader: TimeoutNow was sent
    Peer peers[4]                       # leader
    uint8_t promise                     # remaining promise time
    uint8_t promised_to                 # the promised leader, plus one
    uint8_t promise_term
    uint8_t lease_left                  # remaining lease time; 0 = no lease
    uint8_t lease_term
    uint8_t late_lease_left             # time left of an extension that is computed but not yet published (H20)
    uint8_t late_term
    uint8_t late_generation_matches     # the word's generation has not changed since the extension was computed
    IssuedGrant issued_grants[4]
    uint8_t grant                       # remaining time of the grant that this member holds; 0 = none
    uint8_t grant_copy_left             # time left of a grant that may arrive again; ignored unless a guard is missing

# The latest append of one term's leader. Each recipient may get any prefix of it, at any later time, repeatedly or never.
ctypedef struct Broadcast:
    uint8_t sent
    uint8_t sender
    uint8_t recipients
    uint8_t learners        # the recipients that it addresses as learners
    uint8_t length
    uint8_t commit
    uint8_t stamp           # lease time left if a recipient answers this append with a promise
    LogEntry log[5]

ctypedef struct State:
    Member members[4]
    Broadcast broadcasts[3]                         # indexed by term - 1
    uint8_t timeout_now[3]                          # recipients, by term - 1; delivered at any later time, or never
    LogEntry base                                   # the initial configuration
    uint8_t writes, restarts, transfers, changes    # remaining budgets
    uint8_t grant_budget                            # remaining budget of grants
    # one call of the fence: phase 0 none, 1 begun, 2 half done
    uint8_t reader, reader_member, reader_min_index, reader_loaded_index
    # Ghost state, which no member can see
    uint8_t max_applied                             # the highest index that any member ever applied
    uint8_t stale                                   # a read returned an index below `max_applied` as of the read's start
    uint8_t diverged                                # two entries at one index were committed
    uint8_t chosen_length                           # every entry that a leader ever knew to be committed
    LogEntry chosen[5]

ctypedef struct World:               # limits, features and missing guards
    int members, max_term, max_log, steps
    int writes, restarts, transfers, changes, grant_budget
    unsigned int change_kinds
    bint step_downs, late, reader, bound_unsaved, unread_clocks, slow_apply, only_learners_hold, lost_disks
    unsigned int voters, learners
    uint64_t gaps
    unsigned int checked_invariants  # the invariants to check

ctypedef struct Action:
    uint8_t kind, a, b, c, d

ctypedef struct Step:
    Action action
    State state

cdef struct Steps:              # the successors of a state
    Vec[Step] found
    bint no_memory
