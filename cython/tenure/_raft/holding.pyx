"""A follower asks for grants, and holds them. `granting.pyx` shows the exchange.

A *report* asks for a grant and carries the last index of the log. It is sent before the sync, so that writes do not wait
for this disk. A member reports only to a leader that offers grants, since older builds do not know that message. A grant
returns the clock reading of a report, and counts only if

    cleared_ns < the reading that a grant answers <= asked_ns

So a grant that was requested before the lease word was last cleared, or by an earlier process, extends nothing.
"""

from libc.stdint cimport int64_t, uint64_t

from tenure._core.compiled cimport LeaseWord, lease_extend, lease_generation
from tenure._raft.guards cimport GUARD_GRANT_CLEARED, GUARD_GRANT_RESTART, guard_on
from tenure._raft.state cimport HeldGrant, Raft
from tenure._raft.types cimport FOLLOWER, MAX_PROMISE_NS, MSG_GRANT_REPORT, NO_MEMBER, OK, Message

cdef enum:
    # while its log does not grow, a follower asks to renew its grant at most this many times in one grant's duration
    RENEWALS_PER_GRANT = 6


cdef void raft_add_grant_word(Raft* r, LeaseWord* word) noexcept nogil:
    r.held_grant.words[r.held_grant.words[0] != NULL] = word


cdef bint may_hold_grant(const Raft* r) noexcept nogil:
    """Whether this member wants a grant and may hold one.

    The last entry must be of the current term: that shows that the whole log matches the leader's.
    """
    return (
        0 < r.now_ns < r.held_grant.wanted_until_ns
        and r.held_grant.offered_ns > 0
        and r.held_grant.words[0] != NULL
        and r.config.nonce != 0
        and r.role == FOLLOWER
        and r.lead != NO_MEMBER
        and log_last_term(&r.log) == r.term
        and r.log.pending_snapshot == NULL
        and r.log.installing_index == 0
        and not r.lease_suspended
    )


cdef void release_grant(Raft* r) noexcept nogil:
    """Give up the grant: first stop local reads under it, and only then notify the leader (lease rule 16)."""
    cdef Message* m
    grant_clear(r)
    r.held_grant.is_asking = False
    if r.role == FOLLOWER and r.lead != NO_MEMBER and r.held_grant.offered_ns > 0:
        m = outbox(r, MSG_GRANT_REPORT, r.lead)
        if m != NULL:
            m.reject, m.instance, m.peer_clock_ns = True, r.config.nonce, r.held_grant.cleared_ns


cdef Message* find_unsent_grant_report(Raft* r) noexcept nogil:
    """Return the last queued message if it is a request for a grant in this term, else null.

    The caller updates that message, so that one request reports the entries of several appends.
    """
    if r.messages.size == 0:
        return NULL
    cdef Message* last = &r.messages.data[r.messages.size - 1]
    return last if last.type == MSG_GRANT_REPORT and not last.reject and last.term == r.term else <Message*>NULL


cdef void send_grant_report(Raft* r) noexcept nogil:
    cdef HeldGrant* h = &r.held_grant
    cdef uint64_t last = log_last_index(&r.log)
    cdef Message* m
    if not may_hold_grant(r):
        if h.is_asking:
            release_grant(r)
        return
    if h.is_asking and last == h.reported_index and r.now_ns - h.asked_ns < h.offered_ns // RENEWALS_PER_GRANT:
        return
    m = find_unsent_grant_report(r)
    if m == NULL:
        m = outbox(r, MSG_GRANT_REPORT, r.lead)
    if m != NULL:
        m.instance, m.peer_clock_ns, m.index = r.config.nonce, r.now_ns, last
        h.is_asking, h.asked_ns, h.reported_index = True, max(h.asked_ns, r.now_ns), last


cdef void raft_want_grants(Raft* r, int64_t for_ns, int64_t now_ns) noexcept nogil:
    if r.failed != OK or (now_ns <= 0 and for_ns != 0):
        return
    r.now_ns = now_ns
    r.held_grant.wanted_until_ns = now_ns + for_ns
    if for_ns == 0 or not r.held_grant.is_asking:
        send_grant_report(r)


cdef void holding_on_leader_message(Raft* r, const Message* m) noexcept nogil:
    """Request, renew or release the grant. Call this after the log has processed `m`."""
    r.held_grant.offered_ns = m.grant_ns
    if r.held_grant.wanted_until_ns != 0 or r.held_grant.is_asking:
        send_grant_report(r)


cdef bint is_for_this_process(const Raft* r, const Message* m) noexcept nogil:
    if not guard_on(r.config.guards_off, GUARD_GRANT_RESTART):
        return True
    return m.instance == r.config.nonce and m.peer_clock_ns <= r.held_grant.asked_ns


cdef void holding_on_grant(Raft* r, const Message* m) noexcept nogil:
    cdef const HeldGrant* h = &r.held_grant
    cdef int64_t until_ns
    cdef int i
    if m.from_ != r.lead or not is_for_this_process(r, m) or not 0 <= m.grant_ns <= MAX_PROMISE_NS:
        return
    if m.grant_ns == 0 or not (h.is_asking and may_hold_grant(r)):
        release_grant(r)
        return
    if m.peer_clock_ns <= h.cleared_ns and guard_on(r.config.guards_off, GUARD_GRANT_CLEARED):
        return
    until_ns = (
        m.peer_clock_ns
        + m.grant_ns * (r.config.rate_denominator - r.config.rate_numerator)
        // (r.config.rate_denominator + r.config.rate_numerator)
        - r.config.granularity_ns
    )
    for i in range(2):
        if h.words[i] != NULL:
            lease_extend(h.words[i], until_ns, lease_generation(h.words[i]))


cdef void holding_end(Raft* r) noexcept nogil:
    """Ends the grant; call it when this member stops following its leader."""
    if r.held_grant.is_asking:
        grant_clear(r)
    r.held_grant.is_asking = False
    r.held_grant.offered_ns = 0
