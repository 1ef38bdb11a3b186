"""This member's promise: until `promise_until_ns` of its own clock it grants no vote and starts no campaign.

Every member keeps its promise, learners included. No change of role, term, leader or configuration affects it. There are
two exceptions. The member may vote for the leader to which it made the promise, `promised_to`. And that leader may
*release* the promise for one term. The leader of `release_term` withdrew its lease before sending the release, and its
election proves that no older lease is left. So promises made up to that term do not bind in release_term + 1.

A member that restarts has forgotten what it promised, so it waits for the longest promise that it may have made. That
length, the *bound*, is part of the hard state. A promise is never longer than the bound that is already durable, so a
leader that asks for more gets less until the higher bound is on disk.

A grant (granting.pyx) binds the member that gave it like a promise, but without the two exceptions (rule 14).

This file implements lease rules 2 to 4.
"""

from libc.stdint cimport INT64_MAX, int64_t, uint64_t

from tenure._raft.guards cimport GUARD_GRANT_BINDS, GUARD_LEADERLESS_PROMISE, GUARD_RESTART, guard_on
from tenure._raft.state cimport Raft, grants_remaining_ns
from tenure._raft.types cimport MAX_PROMISE_NS, NO_MEMBER, Message


cdef void adjust_promise_bound(Raft* r, int64_t asked) noexcept nogil:
    """Move the limit on promise lengths to `asked`: up at once, but down only after all longer promises expire."""
    if asked >= r.promise_bound_ns:
        r.promise_bound_ns = asked
        r.bound_shrink_at_ns = 0
    elif r.bound_shrink_at_ns == 0:
        r.bound_shrink_at_ns = r.now_ns + r.promise_bound_ns
        r.bound_shrink_to_ns = asked
    else:
        r.bound_shrink_to_ns = max(r.bound_shrink_to_ns, asked)
        # Lowering the bound is safe from `bound_shrink_at_ns` on: promises made before the lowering was scheduled have
        # expired by then, and no later one is longer than `bound_shrink_to_ns`.
        if r.now_ns >= r.bound_shrink_at_ns:
            r.promise_bound_ns = r.bound_shrink_to_ns
            r.bound_shrink_at_ns = 0


cdef int64_t durable_promise_bound(const Raft* r) noexcept nogil:
    cdef int64_t bound = min(r.promise_bound_ns, r.promise_bound_durable_ns)
    cdef size_t i
    for i in range(r.writes.size):  # after a crash, the disk may hold the bound of any of these pending writes
        bound = min(bound, r.writes.data[i].promise_bound_ns)
    return bound


cdef bint ensure_promise_bound(Raft* r, int64_t length_ns) noexcept nogil:
    """Raises `promise_bound_ns`, the time for which this member will not vote after a restart, to at least `length_ns`.
    Returns whether such a value is already durable.
    """
    r.promise_bound_ns = max(r.promise_bound_ns, length_ns)
    r.bound_shrink_at_ns = 0
    return durable_promise_bound(r) >= length_ns


cdef int64_t promise_make(Raft* r, const Message* m) noexcept nogil:
    """Make the promise that the leader's message `m` asks for, counted from `now_ns`. Returns the length promised, or 0."""
    cdef int64_t promised
    if m.promise_ns <= 0 or m.promise_ns > MAX_PROMISE_NS or r.now_ns <= 0:
        return 0
    adjust_promise_bound(r, m.promise_ns)
    promised = min(m.promise_ns, durable_promise_bound(r))
    if promised > 0:
        r.promise_until_ns = max(r.promise_until_ns, r.now_ns + promised)
        r.promised_to = m.from_
        r.promise_term = m.term
    return promised


cdef int64_t promise_remaining(
        const Raft* r, uint64_t candidate, uint64_t term, uint64_t release_term) noexcept nogil:
    """How long this member must still wait to vote for `candidate` (possibly itself) in `term`, or 0."""
    if r.now_ns <= 0 or r.restart_wait_ns != 0:
        return INT64_MAX  # without a clock, the promise must be assumed to hold
    if grants_remaining_ns(r) != 0 and guard_on(r.config.guards_off, GUARD_GRANT_BINDS):
        return grants_remaining_ns(r)
    if r.now_ns >= r.promise_until_ns:
        return 0
    if candidate == r.promised_to:
        return 0
    if release_term != 0 and term == release_term + 1 and r.promise_term <= release_term:
        return 0
    if r.lead == NO_MEMBER and not guard_on(r.config.guards_off, GUARD_LEADERLESS_PROMISE):
        return 0
    return r.promise_until_ns - r.now_ns


cdef void promise_on_start(Raft* r) noexcept nogil:
    """After a restart, forbid voting for as long as an earlier promise may last. The call does not block.

    That promise may have been made to any member, in any term so far.
    """
    if r.promise_bound_ns <= 0 or not guard_on(r.config.guards_off, GUARD_RESTART):
        return
    r.promised_to = NO_MEMBER
    r.promise_term = r.term
    r.restart_wait_ns = r.promise_bound_ns
    promise_on_clock(r)


cdef void promise_on_clock(Raft* r) noexcept nogil:
    """Turn a pending ban on voting (`restart_wait_ns`) into a deadline, as soon as the clock can be read."""
    if r.restart_wait_ns != 0 and r.now_ns > 0:
        r.promise_until_ns = max(r.promise_until_ns, r.now_ns + r.restart_wait_ns)
        r.restart_wait_ns = 0


cdef void assume_longest_promise(Raft* r) noexcept nogil:
    """Forbids this member to vote for the length of the longest possible promise. Call this when the disk has lost data,
    because the stored `promise_bound_ns` may then be shorter than a promise that this member has made.
    """
    r.promised_to = NO_MEMBER
    r.promise_term = r.term
    r.restart_wait_ns = MAX_PROMISE_NS
    promise_on_clock(r)
