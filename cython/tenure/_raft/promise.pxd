"""This member's promise to a leader (lease rules 2 to 4).

A *promise* is a member's pledge to a leader to vote for no other member for a set time (promise.pyx). The *bound* is a
stored upper limit on the length of this member's promises. A restarted member has forgotten its promises, so it waits that
long before it votes. Numbered rules and hazards (Hnn) are in docs/internals/lease-safety.md.
"""

from libc.stdint cimport int64_t, uint64_t

from tenure._raft.state cimport Raft
from tenure._raft.types cimport Message

# Promises the leader that sent `m` to vote for no other member. Returns the promise's duration; 0 = no promise.
cdef int64_t promise_make(Raft* r, const Message* m) noexcept nogil
# How much longer a promise forbids this member to vote for `candidate`, which may be itself, in `term`; 0 = it may vote.
cdef int64_t promise_remaining(
    const Raft* r, uint64_t candidate, uint64_t term, uint64_t release_term) noexcept nogil
# Raises `promise_bound_ns`, the time for which this member will not vote after a restart, to at least `length_ns`.
# Returns whether such a value is already durable.
cdef bint promise_covers(Raft* r, int64_t length_ns) noexcept nogil
cdef void promise_on_start(Raft* r) noexcept nogil
cdef void promise_on_clock(Raft* r) noexcept nogil
# Forbids this member to vote for the length of the longest possible promise. Call this when the disk has lost data,
# because the stored `promise_bound_ns` may then be shorter than a promise that this member has made.
cdef void promise_forgotten(Raft* r) noexcept nogil
