"""The commands that peers have forwarded to this member. Loop thread only, once created."""

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._host.forward_frames cimport AnswerHead
from tenure._host.forwarder cimport Forwarder
from tenure._host.waiter cimport Completion

cdef struct PeerRequest:
    Completion completion       # must be first: the forwarder's callback casts it to the request
    PeerRequests* requests
    uint64_t peer
    uint64_t incarnation
    uint64_t request_id
    uint32_t flags              # ForwardFlags
    bint is_cut_off             # a connection to or from its peer has broken since it arrived
    PeerRequest* older
    PeerRequest* newer          # also the link in the free list

cdef struct LostAnswer:
    uint64_t peer
    AnswerHead head

cdef struct PeerRequests:
    Forwarder* forwarder
    PeerRequest* oldest         # of those without an outcome
    PeerRequest* newest
    PeerRequest* free
    Vec[LostAnswer] lost        # answers that did not fit into an open connection; their peers do not know that yet

# Null without memory.
cdef PeerRequests* peer_requests_new(Forwarder* forwarder) noexcept nogil
cdef void peer_requests_free(PeerRequests* p) noexcept nogil        # once every request has its outcome; null is fine

# A frame of the kind DATA_FORWARD or DATA_GIVE_UP. Other kinds are ignored.
cdef void peer_requests_data(PeerRequests* p, uint64_t peer, uint32_t kind, const char* bytes, uint32_t size) noexcept nogil
# A connection to or from this peer has broken. Cancels its blocking commands: it repeats those whose clients still wait.
cdef void peer_requests_cancel(PeerRequests* p, uint64_t peer) noexcept nogil
cdef void peer_requests_tick(PeerRequests* p) noexcept nogil
# 0 if a tick is wanted at once, otherwise INT64_MAX.
cdef int64_t peer_requests_due_ns(const PeerRequests* p) noexcept nogil
