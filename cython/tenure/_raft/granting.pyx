"""The leader gives grants, under which other members answer linearizable reads from their own memory.

    holder     report: its clock reading c, and its last entry  ---->   leader   reads its clock, and is bound for G from then
    holder     reads until c + G (1 - r) / (1 + r) - g          <----   leader   grant: c and G

A grant is *outstanding* until it has expired by the leader's clock. Meanwhile the leader commits no entry that the holder has
not reported. So the holder has received every entry that any member can apply, store as committed, or return in a quorum
read. A grant expires within the lease. Until then the member that gave it neither votes nor releases promises, even if
it no longer leads, so no other leader can commit anything meanwhile. G is the grant's length, r the bound on the clock
rate error, and g the clock's resolution.

A member that lacks committed entries is first given time to catch up: commits wait for it, but it has no grant yet.

The *holder* is the member that has a grant. To *recall* a grant is to ask the holder to give it up early.
"""

from libc.stdint cimport int64_t, uint64_t
from libc.string cimport memset

from tenure._core.compiled cimport lease_expiry_ns
from tenure._raft.guards cimport (
    GUARD_GRANT_CHANGE, GUARD_GRANT_IN_LEASE, GUARD_GRANT_PAUSE, GUARD_GRANT_RECEIVED, GUARD_GRANT_SYNC, guard_on,
)
from tenure._raft.state cimport REPLICATE, IssuedGrant, Progress, Raft, grant_is_outstanding
from tenure._raft.types cimport ERR_MEMORY, MSG_GRANT, NO_MEMBER, Message

cdef enum:
    GRANT_HEARTBEATS = 3         # the length of a grant, in heartbeats
    # a follower's grants are paused if it delays commits by more than 1 / MAX_DELAY_DIVISOR of a heartbeat interval on average
    MAX_DELAY_DIVISOR = 10
    # The leader keeps a moving average of how long each holder delays commits. A sample above the average has the
    # weight 1 / DELAY_RISE_DIVISOR. Each sample is capped at four times the allowed delay.
    DELAY_RISE_DIVISOR = 16
    # A sample below the average delay has the weight 1 / DELAY_DECAY_DIVISOR. The average must fall slowly: a holder may
    # stall commits most of the time, and still allow many quick commits between two stalls.
    DELAY_DECAY_DIVISOR = 256
    FIRST_PAUSE_HEARTBEATS = 10  # heartbeats for which a member gets no grant after it first delays commits
    MAX_PAUSE_HEARTBEATS = 640


cdef inline int64_t heartbeat_interval_ns(const Raft* r) noexcept nogil:
    return r.config.grant_ns // GRANT_HEARTBEATS


cdef IssuedGrant* find_issued_grant(Raft* r, uint64_t id) noexcept nogil:
    cdef size_t i
    for i in range(r.issued_grants.size):
        if r.issued_grants.data[i].id == id:
            return &r.issued_grants.data[i]
    return NULL


cdef inline bint is_changing_membership(const Raft* r) noexcept nogil:
    return r.pending_change_index > r.log.applied and guard_on(r.config.guards_off, GUARD_GRANT_CHANGE)


cdef inline bint must_recall_grants(const Raft* r) noexcept nogil:
    """Whether all grants must end (rule 16), as this leader gives up its lease, hands over, or changes membership.

    Grants rely on the voters' promises to elect no other leader. In these cases the promises will be released, or the
    voters will change.
    """
    return r.lease_withdrawn or r.transferee != NO_MEMBER or is_changing_membership(r)


# ---------------------------------------------------------------------------------------------------------------- commits

cdef uint64_t grants_commit_limit(Raft* r, uint64_t stored) noexcept nogil:
    """Return the highest index that the grants allow to be committed. A quorum has stored the log up to `stored`."""
    cdef uint64_t allowed = stored
    cdef IssuedGrant* g
    cdef size_t i
    for i in range(r.issued_grants.size):
        g = &r.issued_grants.data[i]
        if not grant_is_outstanding(r, g):
            continue
        if is_changing_membership(r):
            allowed = min(allowed, r.pending_change_index - 1)
        allowed = min(allowed, g.received_index)
        if g.received_index < stored and stored > r.log.committed and g.awaited_index == 0:
            g.awaited_index, g.awaited_ns = stored, r.now_ns
    return allowed


cdef bint grants_are_awaited(const Raft* r) noexcept nogil:
    """Whether the leader is waiting on a grant: the grant holds up a commit, or all grants must end early. A grant may
    expire without any message, so the host must keep ticking meanwhile.
    """
    cdef size_t i
    for i in range(r.issued_grants.size):
        if r.issued_grants.data[i].until_ns != 0 and (r.issued_grants.data[i].awaited_index != 0 or must_recall_grants(r)):
            return True
    return False


# ----------------------------------------------------------------------------------------------------------------- expiry

cdef void send_grant(Raft* r, const IssuedGrant* g, int64_t clock_ns, int64_t length_ns) noexcept nogil:
    cdef Message* m = outbox(r, MSG_GRANT, g.id)
    if m != NULL:
        m.instance, m.peer_clock_ns, m.grant_ns = g.instance, clock_ns, length_ns


cdef void end_grant(IssuedGrant* g) noexcept nogil:
    g.until_ns = g.clock_ns = 0
    g.awaited_index = 0
    g.recalled = False


cdef void pause_grants(Raft* r, IssuedGrant* g) noexcept nogil:
    """Stop giving grants, for a while, to a follower that has delayed commits (lease rule 17).

    A repeated pause lasts twice as long as the previous one, up to a limit.
    """
    cdef int64_t longest_ns = MAX_PAUSE_HEARTBEATS * heartbeat_interval_ns(r)
    if r.now_ns < g.paused_until_ns or not guard_on(r.config.guards_off, GUARD_GRANT_PAUSE):
        return
    if g.pause_ns == 0 or r.now_ns - g.paused_until_ns > longest_ns:
        g.pause_ns = FIRST_PAUSE_HEARTBEATS * heartbeat_interval_ns(r)
    else:
        g.pause_ns = min(2 * g.pause_ns, longest_ns)
    g.paused_until_ns = r.now_ns + g.pause_ns
    g.average_delay_ns = 0
    r.grant_pauses += 1


cdef void expire_or_recall_grant(Raft* r, IssuedGrant* g) noexcept nogil:
    if g.until_ns == 0:
        return
    if not grant_is_outstanding(r, g):
        if g.awaited_index != 0:
            pause_grants(r, g)
        end_grant(g)
    # The holder has left the group while its grant was valid (hazard H44). That is possible only in the simulator, with
    # GUARD_GRANT_CHANGE off.
    elif progress_of(r, g.id) == NULL:
        end_grant(g)
    elif not g.recalled and (must_recall_grants(r) or r.now_ns < g.paused_until_ns):
        # ask the holder to give up its grant, but only once: if the message is lost, the grant expires anyway
        g.recalled = True
        send_grant(r, g, 0, 0)


cdef void grants_expire_or_recall(Raft* r) noexcept nogil:
    """Ends expired grants, and recalls those that must end early."""
    cdef size_t i = r.issued_grants.size
    while i > 0:
        i -= 1
        expire_or_recall_grant(r, &r.issued_grants.data[i])
        if r.issued_grants.data[i].until_ns == 0 and progress_of(r, r.issued_grants.data[i].id) == NULL:
            r.issued_grants.remove(i)


# ----------------------------------------------------------------------------------------------------------------- giving

cdef void record_holder_receipt(Raft* r, IssuedGrant* g, uint64_t index) noexcept nogil:
    cdef int64_t limit_ns = heartbeat_interval_ns(r) // MAX_DELAY_DIVISOR, late_ns = 0
    if index <= g.received_index:
        return
    g.received_index = index
    if g.awaited_index > index:
        return
    if g.awaited_index != 0:
        late_ns = max(0, min(r.now_ns - g.awaited_ns, 4 * limit_ns))
        g.awaited_index = 0
    g.average_delay_ns += (late_ns - g.average_delay_ns) // (
        <int64_t>DELAY_RISE_DIVISOR if late_ns > g.average_delay_ns else <int64_t>DELAY_DECAY_DIVISOR)
    if g.average_delay_ns > limit_ns:
        pause_grants(r, g)


cdef int64_t next_grant_length_ns(Raft* r, const Progress* p, const IssuedGrant* g) noexcept nogil:
    """Return the duration of the grant that the peer may get now (lease rule 13). Zero or less means no grant."""
    cdef int64_t left_ns
    if r.config.grant_ns == 0 or r.lease == NULL or r.now_ns <= 0 or p.rate_refused or must_recall_grants(r):
        return 0
    if g != NULL and r.now_ns < g.paused_until_ns:
        return 0
    if g != NULL and g.awaited_index != 0 and r.now_ns - g.awaited_ns > 2 * heartbeat_interval_ns(r):
        return 0
    if not ensure_promise_bound(r, r.config.grant_ns):
        return 0
    left_ns = lease_expiry_ns(r.lease) - r.now_ns
    if not guard_on(r.config.guards_off, GUARD_GRANT_IN_LEASE) and r.log.applied >= r.own_term_index:
        left_ns = r.config.grant_ns
    return min(r.config.grant_ns, left_ns)


cdef IssuedGrant* begin_grant(Raft* r, IssuedGrant* g, const Message* m) noexcept nogil:
    """Make commits wait for the follower that requests a grant in `m`, so that it can catch up. Returns its record.

    The result is null if out of memory. The wait ends after one heartbeat, unless the sender gets a grant.
    """
    cdef IssuedGrant new
    if g == NULL:
        memset(&new, 0, sizeof(new))
        new.id = m.from_
        if not r.issued_grants.push(new):
            fail_member(r, ERR_MEMORY)
            return NULL
        g = &r.issued_grants.data[r.issued_grants.size - 1]
    g.instance, g.received_index, g.until_ns = m.instance, m.index, r.now_ns + heartbeat_interval_ns(r)
    return g


cdef void on_grant_request(Raft* r, Progress* p, IssuedGrant* g, const Message* m) noexcept nogil:
    cdef bint stands = g != NULL and g.until_ns != 0
    cdef int64_t length_ns
    if stands:
        record_holder_receipt(r, g, m.index)
        expire_or_recall_grant(r, g)
    length_ns = next_grant_length_ns(r, p, g)
    if length_ns <= 0 or m.peer_clock_ns <= 0:
        return
    if not stands:
        # Ignore the request of a peer that would need more than one round trip to catch up.
        if p.state != REPLICATE or p.next <= r.log.committed:
            return
        g = begin_grant(r, g, m)
    if g == NULL or (g.received_index < r.log.committed and guard_on(r.config.guards_off, GUARD_GRANT_RECEIVED)):
        return
    if g.clock_ns != 0 and not g.recalled and r.now_ns - g.issued_ns < heartbeat_interval_ns(r) // 2:
        return
    g.until_ns = max(g.until_ns, r.now_ns + length_ns)
    g.clock_ns = max(g.clock_ns, m.peer_clock_ns)
    g.issued_ns = r.now_ns
    g.recalled = False
    send_grant(r, g, m.peer_clock_ns, length_ns)


cdef void grants_on_report(Raft* r, const Message* m) noexcept nogil:
    """Handles a follower's message that requests or gives up a grant.

    After this or `grants_expire_or_recall`, the caller must retry whatever the grants had blocked: commits, and the release of
    promises.
    """
    cdef Progress* p = progress_of(r, m.from_)
    cdef IssuedGrant* g = find_issued_grant(r, m.from_)
    if p == NULL or p.id == r.config.id or m.instance == 0 or m.index > log_last_index(&r.log):
        return
    if g != NULL:
        expire_or_recall_grant(r, g)
        # A holder reports entries as received before it syncs them, so a restart may lose those entries. If the holder
        # has restarted, ignore the new process's reports until the old process's grant has expired.
        if g.until_ns != 0 and g.instance != m.instance:
            return
    if not guard_on(r.config.guards_off, GUARD_GRANT_SYNC):
        progress_maybe_update(p, m.index)
    if not m.reject:
        on_grant_request(r, p, g, m)
    elif g != NULL and m.peer_clock_ns >= g.clock_ns:
        end_grant(g)
