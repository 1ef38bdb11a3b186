"""The rules of the lease model: the steps that a state allows, and the invariants of every state.

Each `*_steps` function adds the successors that one rule allows. A step that may happen at some time may happen now, so a delay
is modelled by taking another step first. A *gap* is a missing guard: a rule tests for it with `is_guard_missing`. The
hazard numbers and "rule n" are those of docs/internals/lease-safety.md. The model omits pre-vote, check-quorum's stickiness
and election timers. That is safe, because they can only stop a member from campaigning or voting, never force it.

The functions are pure and thread-safe. Only `steps` allocates, and the return value reports a failure.
"""

from libc.stdint cimport uint8_t
from libc.string cimport memcpy, memset

from tenure._dev.proof.model_grants cimport has_all_applied_entries, has_outstanding_grant, last_received_by_holders
from tenure._dev.proof.model_state cimport *


cdef extern from *:
    int popcount "__builtin_popcount"(unsigned int mask) noexcept nogil
    int lowest_bit "__builtin_ctz"(unsigned int mask) noexcept nogil


cdef inline bint is_guard_missing(const World* w, int gap) noexcept nogil:
    return (w.gaps >> gap) & 1


cdef inline bint mask_contains(unsigned int mask, int i) noexcept nogil:
    return (mask >> i) & 1


cdef inline uint8_t larger(uint8_t a, uint8_t b) noexcept nogil:
    return a if a > b else b


cdef inline uint8_t smaller(uint8_t a, uint8_t b) noexcept nogil:
    return a if a < b else b


cdef State* add_successor(Steps* steps, const State* s, StepKind kind, int a=0, int b=0, int c=0, int d=0) noexcept nogil:
    """Add a copy of `s` as a successor. Returns NULL if out of memory, which `model_successors` reports."""
    cdef Step* step
    if not steps.found.reserve(steps.found.size + 1):
        steps.no_memory = True
        return NULL
    step = &steps.found.data[steps.found.size]
    steps.found.size += 1
    step.action.kind = kind
    step.action.a = a
    step.action.b = b
    step.action.c = c
    step.action.d = d
    step.state = s[0]
    return &step.state


# ------------------------------------------------------------------------------------------- quorums and configurations

cdef inline int promise_length(const World* w) noexcept nogil:
    return w.steps * FAST_CLOCK_RATE


cdef inline int lease_length(const World* w) noexcept nogil:
    """The part of a promise that the leader may rely on: its clock may be slow and the peer's fast (rule 5)."""
    return promise_length(w) if is_guard_missing(w, GAP_H10) else w.steps * SLOW_CLOCK_RATE


cdef LogEntry applied_configuration(const State* s, const Member* m) noexcept nogil:
    """The applied configuration: the latest change that this member has applied."""
    cdef int index = m.applied
    while index > 0:
        if is_change(m.log[index - 1]):
            return m.log[index - 1]
        index -= 1
    return s.base


cdef inline unsigned int members_of(LogEntry c) noexcept nogil:
    return voters_of(c) | outgoing_of(c) | learners_of(c)


cdef inline bint is_voter(LogEntry c, int i) noexcept nogil:
    return mask_contains(voters_of(c) | outgoing_of(c), i)


cdef inline bint is_majority(unsigned int members, unsigned int voters) noexcept nogil:
    return 2 * popcount(members & voters) > popcount(voters)


cdef inline bint is_quorum(LogEntry c, unsigned int members) noexcept nogil:
    return is_majority(members, voters_of(c)) and (outgoing_of(c) == 0 or is_majority(members, outgoing_of(c)))


cdef bint has_change_after(const Member* m, int index, int end) noexcept nogil:
    while index < end:
        if is_change(m.log[index]):
            return True
        index += 1
    return False


cdef Member* member_if_leader(State* s, int i, int term) noexcept nogil:
    """Return member `i` if it still leads `term`, else NULL. Replies of that term matter only while the member leads it."""
    if s.members[i].role == LEADER and s.members[i].term == term:
        return &s.members[i]
    return NULL


# ------------------------------------------------------------------------------------------------------------ the lease

cdef void withdraw_lease(Member* m) noexcept nogil:
    """Start the lease word's next generation, without an expiry (rule 8)."""
    m.lease_left = 0
    m.late_generation_matches = False


cdef int majority_promise_left(const World* w, const Member* m, int self, unsigned int voters) noexcept nogil:
    """How long from now a majority of these voters will keep its promises to this leader."""
    cdef unsigned int counted = voters
    cdef int left[MODEL_MAX_MEMBERS]
    cdef int best = 0, i, p, as_long
    if is_guard_missing(w, GAP_H15):  # a removed leader still counts its own acknowledgement
        counted |= 1u << self
    for i in range(w.members):
        left[i] = promise_length(w) if i == self else m.peers[i].until
    for i in range(w.members):
        as_long = 0
        for p in range(w.members):
            as_long += mask_contains(counted, p) and left[p] >= left[i]
        if left[i] > best and 2 * as_long > popcount(voters):
            best = left[i]
    return best


cdef int derive_lease_expiry(const World* w, const State* s, int i) noexcept nogil:
    """Rule 5: the expiry to which the lease may be extended now, or 0 if it may not."""
    cdef const Member* m = &s.members[i]
    cdef LogEntry c
    cdef int until
    if m.role != LEADER or m.lease_disabled:
        return 0
    if m.applied < m.term_start_index and not is_guard_missing(w, GAP_H13):
        return 0
    c = applied_configuration(s, m)
    if is_guard_missing(w, GAP_H14) and voters_of(c) == 1u << i and outgoing_of(c) == 0:
        return ENDLESS_LEASE
    until = majority_promise_left(w, m, i, voters_of(c))
    if outgoing_of(c) != 0 and not is_guard_missing(w, GAP_H16_HALF):
        until = min(until, majority_promise_left(w, m, i, outgoing_of(c)))
    return until


cdef void extend_lease(const World* w, State* s, int i) noexcept nogil:
    """Extend the lease as early as possible: a later extension is valid for less time."""
    cdef Member* m = &s.members[i]
    cdef int until = derive_lease_expiry(w, s, i)
    if until > m.lease_left:
        m.lease_left = until
        m.lease_term = m.term


# -------------------------------------------------------------------------------------------------------- roles, promises

cdef void reset_role_state(const World* w, Member* m) noexcept nogil:
    """Reset the state of a leader or a candidate."""
    if m.role == LEADER and not is_guard_missing(w, GAP_H19):
        withdraw_lease(m)
    m.grant = 0     # rule 16
    m.role = FOLLOWER
    m.votes_granted = m.release_term = m.term_start_index = 0
    m.lease_disabled = m.transferring = False
    memset(m.peers, 0, sizeof(m.peers))


cdef void become_follower(const World* w, Member* m, int term) noexcept nogil:
    reset_role_state(w, m)
    if term > m.term:
        m.term = term
        m.voted = False


cdef void become_candidate(const World* w, Member* m, int i, int release_term) noexcept nogil:
    reset_role_state(w, m)
    m.term += 1
    m.voted = True
    m.role = CANDIDATE
    m.votes_granted = 1 << i
    m.release_term = release_term


cdef bint promise_forbids_vote(const World* w, const Member* m, int candidate, int term, int release_term) noexcept nogil:
    """Rule 4: whether `m` must not vote for `candidate`, which is `m` itself in a campaign.

    A promise allows a vote only for the promised leader, or for a candidate that the leader of the previous term released.
    """
    if has_outstanding_grant(m) and not is_guard_missing(w, GAP_H42_VOTE):  # rule 14
        return True
    if m.promise == 0 or candidate + 1 == m.promised_to:
        return False
    if release_term != 0 and term == release_term + 1 and m.promise_term <= release_term:
        return False
    return not (release_term != 0 and is_guard_missing(w, GAP_H03_LATE))


cdef bint is_change_held_up(const World* w, const Member* m) noexcept nogil:
    """Whether the log has only one unapplied change, so that the member may campaign although it is committed (H76).

    The core also requires that the state machine waits for a leader. The model does not, so it allows more.
    """
    cdef int index, changes = 0
    for index in range(m.applied, m.commit if is_guard_missing(w, GAP_H76) else m.length):
        changes += is_change(m.log[index])
    return changes == 1


cdef bint may_campaign(const World* w, const State* s, int i, int release_term) noexcept nogil:
    cdef const Member* m = &s.members[i]
    if m.term >= w.max_term or m.blank or not is_voter(applied_configuration(s, m), i):
        return False
    # Until a committed change is applied, the member cannot tell which votes count (H17).
    if has_change_after(m, m.applied, m.commit) and not is_guard_missing(w, GAP_H17_CAMPAIGN):
        if release_term != 0 or not is_change_held_up(w, m):
            return False
    return not promise_forbids_vote(w, m, i, m.term + 1, release_term)


cdef bint log_is_up_to_date(const Member* candidate, const Member* voter) noexcept nogil:
    cdef int ours = 0 if voter.length == 0 else entry_term(voter.log[voter.length - 1])
    cdef int theirs = 0 if candidate.length == 0 else entry_term(candidate.log[candidate.length - 1])
    return theirs > ours or (theirs == ours and candidate.length >= voter.length)


# ------------------------------------------------------------------------------------------------------------ time

cdef uint8_t count_down(uint8_t left, int by) noexcept nogil:
    if left == ENDLESS_LEASE:
        return left
    return left - by if left > by else 0


cdef bint has_pending_deadline(const State* s, int i) noexcept nogil:
    cdef const Member* m = &s.members[i]
    cdef int p, t
    if m.promise or m.lease_left or m.late_lease_left or m.grant or m.grant_copy_left or has_outstanding_grant(m):
        return True
    for p in range(MODEL_MAX_MEMBERS):
        if m.peers[p].until or m.peers[p].reply:
            return True
    for t in range(MODEL_MAX_TERMS):
        if s.broadcasts[t].stamp and s.broadcasts[t].sender == i:
            return True
    return False


cdef void pass_time(const World* w, State* s, int i, int elapsed) noexcept nogil:
    cdef Member* m = &s.members[i]
    cdef int p, t
    m.promise = count_down(m.promise, elapsed)
    m.late_lease_left = count_down(m.late_lease_left, elapsed)
    m.grant = count_down(m.grant, elapsed)
    m.grant_copy_left = count_down(m.grant_copy_left, elapsed)
    if not is_guard_missing(w, GAP_H02):
        m.lease_left = count_down(m.lease_left, elapsed)
    for p in range(MODEL_MAX_MEMBERS):
        m.issued_grants[p].left = count_down(m.issued_grants[p].left, elapsed)
        m.peers[p].until = count_down(m.peers[p].until, elapsed)
        if not is_guard_missing(w, GAP_H01):
            m.peers[p].reply = count_down(m.peers[p].reply, elapsed)
    for t in range(MODEL_MAX_TERMS):
        if s.broadcasts[t].sender == i and not is_guard_missing(w, GAP_H01):
            s.broadcasts[t].stamp = count_down(s.broadcasts[t].stamp, elapsed)


cdef void add_tick_steps(const World* w, const State* s, Steps* steps) noexcept nogil:
    """Advance true time by one step. Each clock with a pending deadline runs at its slowest or its fastest rate."""
    cdef int speeds = 3 if is_guard_missing(w, GAP_H06) else 2  # H06: a member that counts ticks misses one
    cdef int total = 1, choice, rest, speed, i, code
    cdef bint running[MODEL_MAX_MEMBERS]
    cdef bint any_running = False
    cdef State* n
    for i in range(w.members):
        running[i] = has_pending_deadline(s, i)
        any_running |= running[i]
        total *= speeds
    if not any_running:
        return
    for choice in range(total):
        rest, code = choice, 0
        for i in range(w.members):
            speed = rest % speeds
            rest //= speeds
            if speed != 0 and not running[i]:
                break       # this clock has no deadline, so the slow case covers it
            code |= speed << 2 * i
        else:
            n = add_successor(steps, s, TICK, code)
            if n != NULL:
                for i in range(w.members):
                    speed = code >> 2 * i & 3
                    pass_time(w, n, i, 0 if speed == 2 else FAST_CLOCK_RATE if speed == 1 else SLOW_CLOCK_RATE)


# ------------------------------------------------------------------------------------------------------------ elections

cdef void add_election_steps(const World* w, const State* s, int i, Steps* steps) noexcept nogil:
    cdef const Member* m = &s.members[i]
    cdef const Member* other
    cdef State* n
    cdef int v
    if m.role != LEADER and may_campaign(w, s, i, 0):
        n = add_successor(steps, s, CAMPAIGN, i)
        if n != NULL:
            become_candidate(w, &n.members[i], i, 0)
    if m.role == CANDIDATE:
        for v in range(w.members):
            if v != i and is_voter(applied_configuration(s, m), v):
                add_vote_steps(w, s, v, i, steps)
        if is_quorum(applied_configuration(s, m), m.votes_granted) and m.length < w.max_log:
            n = add_successor(steps, s, WIN_ELECTION, i)
            if n != NULL:
                become_leader(w, n, i)
    if m.role != FOLLOWER:      # a reply with a higher term arrives
        for v in range(w.members):
            other = &s.members[v]
            if other.term > m.term:
                n = add_successor(steps, s, LEARN_TERM, i, v)
                if n != NULL:
                    become_follower(w, &n.members[i], other.term)


cdef void add_vote_steps(const World* w, const State* s, int voter, int candidate, Steps* steps) noexcept nogil:
    """A vote request stays in flight for the whole candidacy. A granted vote may be counted at any later time."""
    cdef const Member* v = &s.members[voter]
    cdef const Member* c = &s.members[candidate]
    cdef State* n
    if v.blank or v.term > c.term or (v.term == c.term and (v.voted or v.role != FOLLOWER)):
        return
    if promise_forbids_vote(w, v, candidate, c.term, c.release_term):
        return      # a refusal under a promise changes neither term nor timer
    if log_is_up_to_date(c, v):
        n = add_successor(steps, s, VOTE, voter, candidate)
        if n != NULL:
            become_follower(w, &n.members[voter], c.term)
            n.members[voter].voted = True
            n.members[candidate].votes_granted |= 1 << voter
    elif v.term < c.term:
        n = add_successor(steps, s, REFUSE_VOTE, voter, candidate)
        if n != NULL:
            become_follower(w, &n.members[voter], c.term)


cdef void become_leader(const World* w, State* n, int i) noexcept nogil:
    cdef Member* m = &n.members[i]
    reset_role_state(w, m)
    m.role = LEADER
    append(w, m, m.term)
    m.term_start_index = m.length


# ---------------------------------------------------------------------------------------------------------- replication

cdef void add_broadcast_steps(const World* w, const State* s, int i, Steps* steps) noexcept nogil:
    """The leader sends an append, stamped before sending (rule 1), with no commit index above `applied` (rule 6)."""
    cdef const Member* m = &s.members[i]
    cdef Broadcast* b
    cdef State* n
    cdef int left_out
    if m.role != LEADER:
        return
    for left_out in range(2 if is_guard_missing(w, GAP_H17_CARRIED) else 1):
        n = add_successor(steps, s, BROADCAST, i, left_out)
        if n == NULL:
            return
        b = &n.broadcasts[m.term - 1]
        b.sent = True
        b.sender = i
        b.recipients = members_of(applied_configuration(s, m)) & ~(1u << i)
        b.learners = learners_of(applied_configuration(s, m))
        b.length = m.length
        b.commit = 0 if left_out else m.commit if is_guard_missing(w, GAP_H12) else m.applied
        b.stamp = lease_length(w)
        memcpy(b.log, m.log, sizeof(m.log))


cdef void add_receive_steps(const World* w, const State* s, int i, int term, Steps* steps) noexcept nogil:
    """Member `i` gets some part of the append: a heartbeat, or its first entries. It may be unable to read its clock."""
    cdef const Broadcast* b = &s.broadcasts[term - 1]
    cdef State* n
    cdef int count, promises
    if not b.sent or not mask_contains(b.recipients, i) or s.members[i].term > term:
        return
    if s.members[i].blank and not mask_contains(b.learners, i) and not is_guard_missing(w, GAP_H73_BLANK):
        return      # a voter without data has lost its disk, and refuses (rule 10)
    for count in range(1 if s.members[i].blank else b.length + 1):
        for promises in range(0 if w.unread_clocks else 1, 2):
            n = add_successor(steps, s, RECEIVE, i, term, count, promises)
            if n != NULL:
                receive(w, n, b, i, term, count, promises)


cdef void receive(const World* w, State* n, const Broadcast* b, int i, int term, int count, bint promises) noexcept nogil:
    cdef Member* m = &n.members[i]
    cdef Member* leader = member_if_leader(n, b.sender, term)
    if m.term < term or m.role != FOLLOWER:
        become_follower(w, m, term)
    if count > 0:
        accept_entries(w, n, b, i, count)
        if leader != NULL:
            leader.peers[i].match = larger(leader.peers[i].match, count)
            leader.issued_grants[i].received = leader.peers[i].match
    # Promise before replying, and never for longer than the durable bound (H04).
    if promises and (m.bound_durable or is_guard_missing(w, GAP_H04_BOUND)):
        if not (is_guard_missing(w, GAP_H18_LEARNER) and not is_voter(applied_configuration(n, m), i)):
            # H08: without the guard the promise runs from a reading of the clock that is one step old.
            m.promise = larger(m.promise, promise_length(w) - (FAST_CLOCK_RATE if is_guard_missing(w, GAP_H08) else 0))
            m.promised_to = b.sender + 1
            m.promise_term = term
    elif not is_guard_missing(w, GAP_H07):
        return      # the reply says that nothing was promised
    if mask_contains(b.learners, i) and not is_guard_missing(w, GAP_H73_LEARNER):
        return      # a blank process answers as a learner, although an earlier one may have voted for a successor
    if leader != NULL:
        leader.peers[i].reply = larger(leader.peers[i].reply, lease_length(w) if is_guard_missing(w, GAP_H01) else b.stamp)


cdef void accept_entries(const World* w, State* n, const Broadcast* b, int i, int count) noexcept nogil:
    """Keep matching entries, even beyond `count`, and overwrite from the first conflict on, as in Raft."""
    cdef Member* m = &n.members[i]
    cdef int agreed = 0, j
    cdef bint written
    while agreed < count and agreed < m.length and m.log[agreed] == b.log[agreed]:
        agreed += 1
    written = agreed < count
    if written:
        n.diverged |= agreed < m.commit
        for j in range(agreed, MODEL_MAX_ENTRIES):
            m.log[j] = b.log[j] if j < count else 0
        m.length = count
    m.commit = larger(m.commit, smaller(b.commit, count))
    if written:
        save_commit(w, m)


cdef inline void save_commit(const World* w, Member* m) noexcept nogil:
    """The commit index has no sync of its own, but becomes durable with any entries that are written after it."""
    # only grants and changes depend on it
    if (w.grant_budget != 0 or w.change_kinds != 0) and not is_guard_missing(w, GAP_H17_DURABLE):
        m.durable_commit = m.commit


cdef int last_committable_index(const World* w, const Member* m) noexcept nogil:
    """Return the last index that may be committed while grants are valid.

    Every grant's holder must have received the entry (rule 14), and no change of membership may be committed (rule 16).
    """
    cdef int index = m.length if is_guard_missing(w, GAP_H41_LATER) else smaller(m.length, last_received_by_holders(m))
    while has_outstanding_grant(m) and has_change_after(m, m.commit, index) and not is_guard_missing(w, GAP_H44):
        index -= 1
    return index


cdef void add_leader_steps(const World* w, const State* s, int i, Steps* steps) noexcept nogil:
    cdef const Member* m = &s.members[i]
    cdef unsigned int acknowledged
    cdef State* n
    cdef int p, index
    if m.role != LEADER:
        return
    for p in range(w.members):
        if m.peers[p].reply:
            n = add_successor(steps, s, REPLY, i, p)
            if n != NULL:
                n.members[i].peers[p].until = larger(m.peers[p].until, m.peers[p].reply)
                n.members[i].peers[p].reply = 0     # a duplicate of the reply would change nothing
    index = last_committable_index(w, m)
    while index > m.commit and entry_term(m.log[index - 1]) == m.term:
        acknowledged = 1 << i
        for p in range(w.members):
            if m.peers[p].match >= index:
                acknowledged |= 1 << p
        if is_quorum(applied_configuration(s, m), acknowledged):
            n = add_successor(steps, s, COMMIT, i, index)
            if n != NULL:
                commit(n, i, index)
            break
        index -= 1
    if s.writes and m.length < w.max_log and not m.transferring:
        n = add_successor(steps, s, WRITE, i)
        if n != NULL:
            n.writes -= s.writes != UNLIMITED_BUDGET
            append(w, &n.members[i], m.term)


cdef void append(const World* w, Member* m, LogEntry entry) noexcept nogil:
    m.log[m.length] = entry
    m.length += 1
    save_commit(w, m)


cdef void commit(State* n, int i, int index) noexcept nogil:
    cdef Member* m = &n.members[i]
    cdef int j
    m.commit = index
    for j in range(index):
        if j < n.chosen_length:
            n.diverged |= n.chosen[j] != m.log[j]
        else:
            n.chosen[j] = m.log[j]
    n.chosen_length = larger(n.chosen_length, index)


cdef void add_apply_steps(const World* w, const State* s, int i, Steps* steps) noexcept nogil:
    cdef const Member* m = &s.members[i]
    cdef State* n
    if m.applied >= m.commit:
        return
    n = add_successor(steps, s, APPLY, i, m.applied + 1)
    if n == NULL:
        return
    n.members[i].applied += 1
    n.max_applied = larger(n.max_applied, n.members[i].applied)
    if is_change(m.log[m.applied]) and m.role == LEADER:
        switch_configuration(w, n, i)


cdef void switch_configuration(const World* w, State* n, int i) noexcept nogil:
    """A leader applies a change: removed members are forgotten (H18), and the lease is recomputed (H16)."""
    cdef Member* m = &n.members[i]
    cdef LogEntry c = applied_configuration(n, m)
    cdef int p
    for p in range(w.members):
        if not mask_contains(members_of(c), p) and not is_guard_missing(w, GAP_H18_FORGET):
            memset(&m.peers[p], 0, sizeof(Peer))
            m.issued_grants[p].left = 0
    if not is_voter(c, i):      # removed or demoted: no lease, and no longer the leader (H15)
        if not is_guard_missing(w, GAP_H15):
            withdraw_lease(m)
            become_follower(w, m, m.term)
    elif not is_guard_missing(w, GAP_H16_SWITCH) and not is_guard_missing(w, GAP_H14):
        withdraw_lease(m)


# ------------------------------------------------------------------------------------------------ withdrawal and release

cdef inline bint may_release_promises(const World* w, const Member* m) noexcept nogil:
    """Rule 16: a leader must not release promises while a grant is valid, because grants depend on them."""
    return not has_outstanding_grant(m) or is_guard_missing(w, GAP_H37)


cdef void add_step_down_steps(const World* w, const State* s, int i, Steps* steps) noexcept nogil:
    """A leader steps down, for check-quorum, a stalled disk or a graceful stop. The last two send TimeoutNow to a voter."""
    cdef const Member* m = &s.members[i]
    cdef State* n
    cdef int target
    if m.role != LEADER or not w.step_downs:
        return
    for target in range(-1, w.members):
        if target >= 0 and (target == i or not is_voter(applied_configuration(s, m), target) or not may_release_promises(w, m)):
            continue
        n = add_successor(steps, s, STEP_DOWN, i, target + 1)
        if n != NULL:
            become_follower(w, &n.members[i], m.term)
            if target >= 0:
                n.timeout_now[m.term - 1] |= 1 << target


cdef void add_transfer_steps(const World* w, const State* s, int i, Steps* steps) noexcept nogil:
    cdef const Member* m = &s.members[i]
    cdef State* n
    cdef int target
    if m.role != LEADER:
        return
    if m.transferring:
        add_abort_transfer_steps(w, s, i, steps)
        return
    for target in range(w.members):
        if s.transfers == 0 or target == i or not is_voter(applied_configuration(s, m), target):
            continue
        if m.peers[target].match < m.length or not may_release_promises(w, m):
            continue
        n = add_successor(steps, s, TRANSFER, i, target)
        if n != NULL:
            n.transfers -= s.transfers != UNLIMITED_BUDGET
            n.timeout_now[m.term - 1] |= 1 << target
            n.members[i].transferring = True
            if not is_guard_missing(w, GAP_H03_WORD):  # cleared for the rest of the term, in this very step
                withdraw_lease(&n.members[i])
                n.members[i].lease_disabled = True


cdef void add_abort_transfer_steps(const World* w, const State* s, int i, Steps* steps) noexcept nogil:
    """Abort a transfer whose target did not take over in time.

    The leader gets no further lease in this term, so it campaigns for the next term itself (H03).
    """
    cdef const Member* m = &s.members[i]
    cdef State* n
    if is_guard_missing(w, GAP_H03_RESUME) or is_guard_missing(w, GAP_H03_WORD):
        n = add_successor(steps, s, ABORT_TRANSFER, i)
        if n != NULL:
            n.members[i].transferring = False
            n.members[i].lease_disabled = False
    elif may_campaign(w, s, i, m.term):
        n = add_successor(steps, s, ABORT_TRANSFER, i)
        if n != NULL:
            become_candidate(w, &n.members[i], i, m.term)
    elif m.term < w.max_term:
        n = add_successor(steps, s, ABORT_TRANSFER, i)
        if n != NULL:
            become_follower(w, &n.members[i], m.term)


cdef void add_timeout_now_steps(const World* w, const State* s, int i, int term, Steps* steps) noexcept nogil:
    cdef const Member* m = &s.members[i]
    cdef State* n
    if not mask_contains(s.timeout_now[term - 1], i) or m.role != FOLLOWER:
        return
    if m.term != term and not is_guard_missing(w, GAP_H03_LATE):  # a message of a lower term has no effect
        return
    if may_campaign(w, s, i, term):
        n = add_successor(steps, s, TIMEOUT_NOW, i, term)
        if n != NULL:
            become_candidate(w, &n.members[i], i, term)


cdef void add_restart_steps(const World* w, const State* s, int i, Steps* steps) noexcept nogil:
    """A crash and a restart. The member has forgotten its promise, so it waits out the longest possible one (H04)."""
    cdef const Member* m = &s.members[i]
    cdef Member* r
    cdef State* n
    if s.restarts == 0:
        return
    n = add_successor(steps, s, RESTART, i)
    if n == NULL:
        return
    r = &n.members[i]
    n.restarts -= s.restarts != UNLIMITED_BUDGET
    reset_role_state(w, r)
    r.lease_left = r.late_lease_left = 0
    r.late_generation_matches = False
    memset(r.issued_grants, 0, sizeof(r.issued_grants))
    if r.grant_copy_left and is_guard_missing(w, GAP_H39):  # after a reboot, the old clock reading may lie in the future
        r.grant_copy_left = 2 * promise_length(w)
    r.commit = m.durable_commit
    r.applied = 0
    r.promise = promise_length(w) if m.bound_durable and not is_guard_missing(w, GAP_H04_WAIT) else 0
    r.promised_to = 0
    r.promise_term = m.term
    if n.reader and n.reader_member == i:
        n.reader = n.reader_member = n.reader_min_index = n.reader_loaded_index = 0


cdef void add_persist_bound_steps(const World* w, const State* s, int i, Steps* steps) noexcept nogil:
    cdef State* n
    if not s.members[i].bound_durable:
        n = add_successor(steps, s, PERSIST, i)
        if n != NULL:
            n.members[i].bound_durable = True


cdef void add_forget_leader_steps(const World* w, const State* s, int i, Steps* steps) noexcept nogil:
    """A member forgets its leader. Its promise stays in force, unless guard H05 is missing."""
    cdef State* n
    if is_guard_missing(w, GAP_H05) and s.members[i].promise and s.members[i].role == FOLLOWER:
        n = add_successor(steps, s, FORGET_LEADER, i)
        if n != NULL:
            n.members[i].promise = 0


cdef void add_late_extension_steps(const World* w, const State* s, int i, Steps* steps) noexcept nogil:
    """Compute a lease extension now and publish it later, as an external coordinator would (H20)."""
    cdef const Member* m = &s.members[i]
    cdef int until = derive_lease_expiry(w, s, i)
    cdef State* n
    if until and w.late:
        n = add_successor(steps, s, COMPUTE_EXTENSION, i)
        if n != NULL:
            n.members[i].late_lease_left = until
            n.members[i].late_term = m.term
            n.members[i].late_generation_matches = True
    if m.late_lease_left:
        n = add_successor(steps, s, PUBLISH_EXTENSION, i)
        if n != NULL:
            if (m.late_generation_matches or is_guard_missing(w, GAP_H20)) and m.late_lease_left > m.lease_left:
                n.members[i].lease_left = m.late_lease_left
                n.members[i].lease_term = m.late_term
            n.members[i].late_lease_left = 0


# ---------------------------------------------------------------------------------------------------------- membership

cdef void propose(const World* w, const State* s, int i, StepKind kind, int change, int whom, unsigned int voters,
                  unsigned int outgoing, unsigned int learners, Steps* steps) noexcept nogil:
    cdef State* n
    if voters == 0:
        return
    n = add_successor(steps, s, kind, i, change, whom)
    if n != NULL:
        n.changes -= kind == PROPOSE
        append(w, &n.members[i], configuration_entry(s.members[i].term, voters, outgoing, learners))


cdef void add_membership_steps(const World* w, const State* s, int i, Steps* steps) noexcept nogil:
    """The leader proposes a change of membership, but only after it has applied the previous change (H17)."""
    cdef const Member* m = &s.members[i]
    cdef LogEntry c = s.base
    cdef unsigned int all_members = (1u << w.members) - 1
    cdef unsigned int voters, learners, one
    cdef int p, q
    if m.role != LEADER or m.transferring or m.length >= w.max_log:
        return
    if has_change_after(m, m.applied, m.length) and not is_guard_missing(w, GAP_H17_APPLIED):
        return
    for p in range(m.length):
        if is_change(m.log[p]):
            c = m.log[p]
    voters, learners = voters_of(c), learners_of(c)
    if outgoing_of(c):
        propose(w, s, i, LEAVE_JOINT, 0, 0, voters, 0, learners, steps)
        return
    if s.changes == 0:
        return
    for p in range(w.members):
        one = 1u << p
        if w.change_kinds >> CHANGE_REMOVE & 1 and voters & one:
            propose(w, s, i, PROPOSE, CHANGE_REMOVE, p, voters & ~one, 0, learners, steps)
        if w.change_kinds >> CHANGE_DEMOTE & 1 and voters & one:
            propose(w, s, i, PROPOSE, CHANGE_DEMOTE, p, voters & ~one, 0, learners | one, steps)
        if w.change_kinds >> CHANGE_ADD & 1 and not members_of(c) & one:
            propose(w, s, i, PROPOSE, CHANGE_ADD, p, voters | one, 0, learners, steps)
        if w.change_kinds >> CHANGE_PROMOTE & 1 and learners & one:
            propose(w, s, i, PROPOSE, CHANGE_PROMOTE, p, voters | one, 0, learners & ~one, steps)
        if w.change_kinds >> CHANGE_JOINT_SHRINK & 1 and voters & one and voters != one:
            propose(w, s, i, PROPOSE, CHANGE_JOINT_SHRINK, p, one, voters, learners, steps)
        if w.change_kinds >> CHANGE_JOINT_SWAP & 1 and not members_of(c) & one:
            for q in range(w.members):
                if mask_contains(voters, q):
                    propose(w, s, i, PROPOSE, CHANGE_JOINT_SWAP, p, (voters | one) & ~(1u << q), voters, learners, steps)
    if w.change_kinds >> CHANGE_JOINT_GROW & 1 and voters != all_members:
        propose(w, s, i, PROPOSE, CHANGE_JOINT_GROW, 0, all_members, voters, 0, steps)


cdef void add_wipe_steps(const World* w, const State* s, int i, Steps* steps) noexcept nogil:
    """A member restarts with an empty directory under its old id. It stays blank, unless guard H04 is missing.

    A blank member answers only as a learner. So for the initial voters, a lost disk is the same as a crash without a restart.
    """
    cdef State* n
    if s.restarts != 0 and is_guard_missing(w, GAP_H04_WIPED):
        n = add_successor(steps, s, WIPE, i)
        if n != NULL:
            wipe(&n.members[i], False)
            n.restarts -= s.restarts != UNLIMITED_BUDGET
    elif w.lost_disks and mask_contains(learners_of(s.base), i) and not s.members[i].blank:
        n = add_successor(steps, s, WIPE, i)
        if n != NULL:
            wipe(&n.members[i], True)


cdef void wipe(Member* m, bint stays_blank) noexcept nogil:
    memset(m, 0, sizeof(Member))
    m.bound_durable = True
    m.blank = stays_blank


# ---------------------------------------------------------------------------------------------------------------- grants

cdef bint may_grant(const World* w, const State* s, int i, int p) noexcept nogil:
    """Whether leader `i` may give member `p` a grant: rule 13, and rule 16 for changes of membership."""
    cdef const Member* m = &s.members[i]
    cdef LogEntry c = applied_configuration(s, m)
    if p == i or not mask_contains(learners_of(c) if w.only_learners_hold else members_of(c), p):
        return False
    if s.members[p].term != m.term or s.members[p].role != FOLLOWER:    # it would not accept the grant
        return False
    if s.members[p].blank:      # its report would show an empty log
        return False
    if not m.bound_durable and not is_guard_missing(w, GAP_H42_BOUND):
        return False
    if has_change_after(m, m.applied, m.length) and not is_guard_missing(w, GAP_H44):
        return False
    return (
        m.peers[p].match >= (m.applied if is_guard_missing(w, GAP_H41_APPLIED) else m.commit)
        or is_guard_missing(w, GAP_H41_FIRST))


cdef void add_grant_steps(const World* w, const State* s, int i, Steps* steps) noexcept nogil:
    """The leader gives a grant.

    Both clock readings and the grant's arrival happen in one instant, because a delay would only shorten the holder's time.
    """
    cdef const Member* m = &s.members[i]
    cdef int length = m.lease_left + (promise_length(w) if is_guard_missing(w, GAP_H36) else 0), p
    cdef State* n
    if m.role != LEADER or m.lease_left == 0 or s.grant_budget == 0:
        return
    for p in range(w.members):
        if may_grant(w, s, i, p):
            n = add_successor(steps, s, GIVE_GRANT, i, p)
            if n != NULL:
                n.grant_budget -= s.grant_budget != UNLIMITED_BUDGET
                n.members[i].issued_grants[p].left = larger(m.issued_grants[p].left, length)
                n.members[i].issued_grants[p].received = m.peers[p].match
                n.members[p].grant = larger(s.members[p].grant, length * SLOW_CLOCK_RATE // FAST_CLOCK_RATE)
                if is_guard_missing(w, GAP_H39) or is_guard_missing(w, GAP_H43):
                    n.members[p].grant_copy_left = n.members[p].grant


cdef void add_holder_steps(const World* w, const State* s, int i, Steps* steps) noexcept nogil:
    """A holder may drop its grant at any time, and the granter may learn of it at once (rule 16)."""
    cdef const Member* m = &s.members[i]
    cdef State* n
    cdef int giver
    for giver in range(w.members):
        if s.members[giver].issued_grants[i].left:
            n = add_successor(steps, s, CLEAR_GRANT, i, giver)
            if n != NULL:
                n.members[i].grant = n.members[giver].issued_grants[i].left = 0
                if not is_guard_missing(w, GAP_H43):
                    n.members[i].grant_copy_left = 0
    if m.grant_copy_left > m.grant:
        n = add_successor(steps, s, ACCEPT_LATE_GRANT, i)
        if n != NULL:
            n.members[i].grant = m.grant_copy_left


# ------------------------------------------------------------------------------------------------------------ the reader

cdef void add_reader_steps(const World* w, const State* s, Steps* steps) noexcept nogil:
    """One read at a time (rule 7): the call begins, checks the lease word, loads the applied index, and returns that index."""
    cdef bint check_first = is_guard_missing(w, GAP_H11)  # one check serves calls that began after it
    cdef bint load_first = is_guard_missing(w, GAP_H21)   # the index is loaded before the word
    cdef State* n
    cdef int i
    if not w.reader:
        return
    for i in range(w.members):
        if not check_first:
            n = add_successor(steps, s, CALL, i)
            if n != NULL:
                n.reader, n.reader_member, n.reader_min_index, n.reader_loaded_index = 1, i, s.max_applied, 0
        elif s.members[i].lease_left:
            n = add_successor(steps, s, CHECK_LEASE, i)
            if n != NULL:
                n.reader, n.reader_member, n.reader_min_index, n.reader_loaded_index = 1, i, 0, 0
    i = s.reader_member
    if s.reader == 1:
        if check_first:
            n = add_successor(steps, s, CALL, i)
            if n != NULL:
                n.reader, n.reader_min_index = 2, s.max_applied
        elif load_first:
            n = add_successor(steps, s, LOAD, i)
            if n != NULL:
                n.reader, n.reader_loaded_index = 2, s.members[i].applied
        elif s.members[i].lease_left:
            n = add_successor(steps, s, CHECK_LEASE, i)
            if n != NULL:
                n.reader = 2
    elif s.reader == 2:
        if load_first:
            if s.members[i].lease_left:
                n = add_successor(steps, s, CHECK_LEASE, i)
                if n != NULL:
                    finish_read(n, s.reader_loaded_index)
        else:
            n = add_successor(steps, s, LOAD, i)
            if n != NULL:
                finish_read(n, s.members[i].applied)


cdef void finish_read(State* n, int index) noexcept nogil:
    n.stale |= index < n.reader_min_index
    n.reader = n.reader_member = n.reader_min_index = n.reader_loaded_index = 0


# -------------------------------------------------------------------------------------------- successors and invariants

cdef void normalize_state(const World* w, State* s) noexcept nogil:
    """Extend leaders' leases and clear irrelevant fields, so that equivalent states compare equal."""
    cdef Member* m
    cdef Broadcast* b
    cdef int i, t
    cdef unsigned int hearers
    for i in range(w.members):
        m = &s.members[i]
        if m.role != LEADER and not w.slow_apply:
            m.applied = m.commit
            s.max_applied = larger(s.max_applied, m.applied)
        extend_lease(w, s, i)
        if m.lease_left == 0:
            m.lease_term = 0
        if m.promise == 0:
            m.promised_to = m.promise_term = 0
        if m.late_lease_left == 0:
            m.late_term = 0
            m.late_generation_matches = False
        for t in range(w.members):
            if m.issued_grants[t].left == 0:
                m.issued_grants[t].received = 0
            if m.peers[t].reply <= m.peers[t].until and not is_guard_missing(w, GAP_H01):
                m.peers[t].reply = 0
    for t in range(MODEL_MAX_TERMS):
        b = &s.broadcasts[t]
        hearers = 0
        for i in range(w.members):
            if s.members[i].term <= t + 1:
                hearers |= 1 << i
        if not is_guard_missing(w, GAP_H03_LATE):
            s.timeout_now[t] &= hearers
        if b.sent:
            if member_if_leader(s, b.sender, t + 1) == NULL:
                b.stamp = 0
            if b.recipients & hearers == 0:
                memset(b, 0, sizeof(Broadcast))


cdef bint model_successors(const World* w, const State* s, Steps* steps) noexcept nogil:
    """Fill `steps` with all successors of `s`. False if out of memory."""
    cdef size_t k
    cdef int i, t
    steps.found.clear()
    steps.no_memory = False
    for i in range(w.members):
        add_election_steps(w, s, i, steps)
        add_broadcast_steps(w, s, i, steps)
        for t in range(w.max_term):
            add_receive_steps(w, s, i, t + 1, steps)
            add_timeout_now_steps(w, s, i, t + 1, steps)
        add_leader_steps(w, s, i, steps)
        add_apply_steps(w, s, i, steps)
        add_step_down_steps(w, s, i, steps)
        add_transfer_steps(w, s, i, steps)
        add_restart_steps(w, s, i, steps)
        add_persist_bound_steps(w, s, i, steps)
        add_forget_leader_steps(w, s, i, steps)
        add_late_extension_steps(w, s, i, steps)
        add_membership_steps(w, s, i, steps)
        add_wipe_steps(w, s, i, steps)
        if w.grant_budget:
            add_grant_steps(w, s, i, steps)
            add_holder_steps(w, s, i, steps)
    add_reader_steps(w, s, steps)
    add_tick_steps(w, s, steps)
    for k in range(steps.found.size):
        normalize_state(w, &steps.found.data[k].state)
    return not steps.no_memory


cdef void model_initial_state(const World* w, State* s) noexcept nogil:
    """Member 0 leads term 1, whose first entry (index 0 here) all members have applied. There are no promises yet."""
    cdef unsigned int members = w.voters | w.learners
    cdef int i
    memset(s, 0, sizeof(State))
    s.base = configuration_entry(0, w.voters, 0, w.learners)
    s.writes, s.restarts, s.transfers, s.changes = w.writes, w.restarts, w.transfers, w.changes
    s.grant_budget = w.grant_budget
    for i in range(w.members):
        s.members[i].term = mask_contains(members, i)
        s.members[i].voted = mask_contains(w.voters, i)
        s.members[i].bound_durable = not w.bound_unsaved
    s.members[0].role = LEADER
    normalize_state(w, s)


cdef bint has_valid_lease(const World* w, const State* s) noexcept nogil:
    cdef int i
    for i in range(w.members):
        if s.members[i].lease_left:
            return True
    return False


cdef Invariant model_violation(const World* w, const State* s) noexcept nogil:
    """The first checked invariant that does not hold in this state."""
    cdef const Member* m
    cdef int i, j, holders = 0
    cdef unsigned int broken = s.diverged << DIVERGENCE | s.stale << STALE_READ
    for i in range(w.members):
        m = &s.members[i]
        # A holder reads once it has applied its whole log (rule 15).
        if m.grant and not has_all_applied_entries(s, m, m.applied if is_guard_missing(w, GAP_H38) else m.length):
            broken |= 1 << GRANT_BEHIND
        if m.lease_left == 0:
            continue
        holders += 1
        for j in range(s.chosen_length):
            if entry_term(s.chosen[j]) > m.lease_term:
                broken |= 1 << COMMIT_UNDER_LEASE
        if m.applied < s.max_applied:
            broken |= 1 << HOLDER_BEHIND
    if holders > 1:
        broken |= 1 << TWO_LEASES
    broken &= w.checked_invariants
    return <Invariant>(lowest_bit(broken) if broken else NO_VIOLATION)
