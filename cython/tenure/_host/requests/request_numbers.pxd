"""The numbers by which the store recognizes a request that the forwarder resends. Loop thread only.

A *session* is a sequence of such numbers (`_store/deduplication.pxd`). Each request names the oldest open request of its
session, so that the store can forget the answers before that one. All requests that cannot block share one session. There,
a blocked request would make the store keep the answers of all later ones. So a request that may block gets a private
session, a *seat*, which is reused afterwards.
"""

from libc.stdint cimport uint32_t, uint64_t

from tenure._core.vec cimport Vec

cdef struct RequestNumber:
    # Part of one request's record, which must not move while it has a number. The initial state is all zeros.
    uint64_t value              # 0: the request has no number
    uint64_t seat               # from 1 to `RequestNumbers.seats`; 0: the shared session
    RequestNumber* older        # links in the list that starts at `RequestNumbers.oldest`
    RequestNumber* newer

cdef struct RequestNumbers:
    # The initial state is all zeros.
    uint64_t last_value
    RequestNumber* oldest       # the ends of the list of the shared session's open requests, ordered by `value`
    RequestNumber* newest
    uint64_t seats              # how many private sessions were created
    Vec[uint64_t] free_seats

# Gives a request its number. Returns False if out of memory.
cdef bint numbers_assign(RequestNumbers* all, RequestNumber* one, bint may_block) noexcept nogil
# Call when a request that has a number has ended.
cdef void numbers_end(RequestNumbers* all, RequestNumber* one) noexcept nogil
# Writes the request's deduplication header, of at most MAX_HEAD_BYTES, and returns its size. `incarnation` identifies this
# process. Requests with the same `lane` keep their order.
cdef uint32_t numbers_write_head(
    const RequestNumbers* all, const RequestNumber* one, uint64_t incarnation, uint64_t lane, bint is_repetition, char* into
) noexcept nogil
cdef void numbers_release(RequestNumbers* all) noexcept nogil
