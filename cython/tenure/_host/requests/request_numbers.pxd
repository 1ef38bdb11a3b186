# The numbers by which the store recognizes a request that the forwarder resends. Loop thread only.
#
# A *session* is a sequence of such numbers (`_store/deduplication.pxd`). Each request names the oldest open request of its
# session, so that the store can forget the answers before that one. All requests that cannot block share one session. There,
# a blocked request would make the store keep the answers of all later ones. So a request that may block gets a private
# session, which is reused afterwards.

from libc.stdint cimport uint64_t

from tenure._core.vec cimport Vec

cdef struct RequestNumber:
    # Embedded in a request's record, which must not move while it has a number. Zero-initialized.
    uint64_t value              # 0: the request has no number
    uint64_t private_session    # from 1 to `RequestNumbers.private_session_count`; 0 = the shared session
    RequestNumber* older        # links in the list that starts at `RequestNumbers.oldest`
    RequestNumber* newer

cdef struct RequestNumbers:
    # The initial state is all zeros.
    uint64_t last_value
    RequestNumber* oldest           # the ends of the list of the shared session's open requests, ordered by `value`
    RequestNumber* newest
    uint64_t private_session_count  # how many private sessions were created
    Vec[uint64_t] free_private_sessions
