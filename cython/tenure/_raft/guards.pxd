"""The guards (safety checks) that the proof build, a build for the simulator, can switch off: one bit each.

They are numbered like the hazards in docs/internals/lease-safety.md: H01 is 1, and the store's hazards begin with S01 at
41. Where the two series would collide, a guard takes a free bit. Each comment says what holds while the guard is on.

"Reader's side", "host's side" and "client's side" mark guards that are implemented outside the Raft core.
"""

cdef enum Guard:
    GUARD_SEND_STAMP = 1            # H01: a lease counts from when the request was sent, not from the reply
    GUARD_DEADLINE = 2              # H02: every read compares the clock with the lease's expiry (reader's side)
    GUARD_TRANSFER_CLEARS = 3       # H03: the lease is withdrawn in the step that queues TimeoutNow
    # H04: after a restart, a member does not vote until any promise that it may have made has expired
    GUARD_RESTART = 4
    GUARD_LEADERLESS_PROMISE = 5    # H05: a promise binds a member even while it knows no leader
    GUARD_CLOCK_NOT_TICKS = 6       # H06: deadlines are compared with a clock, not with counted ticks (reader's side)
    GUARD_PROMISED_LENGTH = 7       # H07: the lease uses the length that a peer promised, not the length asked for
    GUARD_FRESH_CLOCK = 8           # H08: a promise starts at a clock reading after the request arrived (host's side)
    GUARD_CLOCK_RATE = 10           # H10: a peer whose clock runs too fast or too slow does not count towards the lease
    GUARD_CHECK_EVERY_READ = 11     # H11: every read checks the lease; the result is never cached (reader's side)
    GUARD_SENT_COMMIT_CAP = 12      # H12: the leader sends no commit index above its own applied index
    GUARD_OWN_TERM = 13             # H13: a leader has no lease until it has applied an entry of its own term
    # H14: only the sole voter of a non-joint configuration may confirm a read without asking its peers
    GUARD_SOLE_VOTER = 14
    GUARD_REMOVED_LEADER = 15       # H15: a removed or demoted leader has no lease, and does not count towards a quorum
    GUARD_JOINT = 16                # H16: the lease needs a majority of both halves, and is recomputed when voters change
    GUARD_ONE_CHANGE = 17           # H17: one membership change at a time; no campaign while a committed one is unapplied
    GUARD_FORGET_REMOVED = 18       # H18: the leader forgets a member's replies when that member is removed
    GUARD_WITHDRAW_FIRST = 19       # H19: the lease is withdrawn before the role changes
    GUARD_GENERATION = 20           # H20: an extension fails if the lease was invalidated after the extension was computed
    # H22: a heartbeat's reply confirms only the reads of that round of heartbeats and of earlier rounds
    GUARD_OWN_ROUND = 22
    # H23: a quorum read joins a round of heartbeats only before those heartbeats are sent
    GUARD_OPEN_ROUND = 23
    GUARD_STALL = 26                # H26: a leader whose disk stalls gives up leadership (host's side)
    GUARD_VOTE_NOT_PROMISE = 27     # H27: the reply to a vote request does not count as a promise
    GUARD_FOUNDED_BY_ALL = 32       # H32: a group's first election needs the vote of every initial voter
    # H33: a group that was founded again under the same name counts as a different group
    GUARD_NONCE = 33
    GUARD_LOST_DISK = 34            # H34: a voter with an empty disk neither votes nor acknowledges in a founded group
    GUARD_INHERITED_LOG = 41        # S01: a new leader evaluates no request until it has applied the inherited log
    # S04: if the log refuses an entry, the leader undoes that entry's effects on its state
    GUARD_UNDO_REFUSED = 44
    GUARD_FENCED = 45               # S05: a request that changed nothing is answered only with proof of leadership
    GUARD_AWAIT_COMMIT = 46         # S06: a request is answered only once all data that it has read is committed
    GUARD_DEPOSED = 47              # S07: a deposed leader drops the uncommitted effects of the requests that it ran
    GUARD_ONCE = 51                 # S11: a retried request is executed only once (client's side)
    GUARD_WALL_CLOCK = 54           # S14: a change of a wall clock does not move the clock that measures TTLs
    # S19: a retry is marked, so the store keeps its answer even if nothing changed, and a late copy of the request has
    # no effect (client's side)
    GUARD_MARK_RETRY = 59
    GUARD_LOST_ENTRIES = 35         # H35: a member whose log has lost acknowledged entries does not vote
    GUARD_GRANT_IN_LEASE = 36       # H36: a follower's grant expires no later than the leader's lease
    # H37: the leader frees no voter from its promise until all followers' grants have ended
    GUARD_GRANT_RELEASE = 37
    # H38: a follower reads under a grant only once it has applied the entries that it has received (reader's side)
    GUARD_GRANT_APPLIED = 38
    GUARD_GRANT_RESTART = 39        # H39: a holder ignores a grant that it requested before a restart
    GUARD_GRANT_ENDS = 48           # H40: commits wait for a holder only until its grant has run out
    GUARD_GRANT_RECEIVED = 49       # H41: a member gets a grant only if it has received all that is committed
    GUARD_GRANT_BINDS = 50          # H42: a member neither votes nor campaigns until the grants it gave have ended
    GUARD_GRANT_CLEARED = 52        # H43: a follower that gave up its grant ignores grants that it had requested before
    GUARD_GRANT_CHANGE = 53         # H44: no change of membership is committed until all grants have ended
    # H45: entries that a grant's holder reports before syncing them do not count towards a commit quorum
    GUARD_GRANT_SYNC = 55
    GUARD_GRANT_PAUSE = 56          # H46: a member that has delayed commits gets no grant for a while
    # H65: a follower's request confirms its read only if that follower and the leader are a quorum
    GUARD_ASKER_QUORUM = 58
    # H66: a learner gets its first entries only from a leader that a majority has confirmed since it heard that process
    GUARD_FIRST_ENTRIES = 42
    GUARD_VOTE_FLOOR = 43           # H67: a member that began blank elects no leader that lacks what was committed then
    GUARD_OWN_VOTE = 68             # H68: a candidate wins only once its own vote is durable
    GUARD_DURABLE_LOG = 69          # H69: a member asks for votes only while its whole log is durable
    GUARD_SILENT_LEADER = 70        # H70: a member ignores candidates only while it hears its leader
    GUARD_LOSS_NOTED = 71           # H71: a member reports lost entries only once its note of the loss is durable
    GUARD_EMPTY_LOG_NONCE = 72      # H72: a member without entries belongs to no group, whatever nonce it has stored
    GUARD_VOTER_SUPPORT = 73        # H73: only a reply to a request that addressed a voter supports a lease or freshness
    GUARD_CAUGHT_UP = 74            # H74: a learner is promoted only if it has just shown that it stores the log
    GUARD_COMMIT_IN_REQUEST = 75    # H75: a request for votes reports what is committed
    GUARD_HELD_UP_CHANGE = 76       # H76: a member campaigns despite one change that it cannot apply without a leader
    GUARD_PRE_VOTE_TERM = 77        # H77: a member that is asked for a pre-vote catches up with the candidate's present term
    GUARD_REMOVAL_STORED = 78       # H78: a removed leader hands over only once a quorum has stored that this is committed
    GUARD_LEADER_TIME = 60          # S20: a follower takes the leader's time, even if that sets its own back
    GUARD_VOTER_TIME = 79           # S21: a candidate takes a later time from a voter with the same log
    GUARD_JUMP = 80                 # S22: the first leader after a restore or a recovery skips all earlier versions


cdef extern from "tenure/_raft/guards.hpp" nogil:
    ctypedef unsigned long long GuardSet "TenureGuardSet"
    bint guard_on "TENURE_GUARD"(GuardSet guards_off, int guard) noexcept
    const bint PROOF_BUILD "TENURE_PROOF_BUILD"
