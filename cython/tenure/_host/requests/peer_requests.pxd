# The commands that peers have forwarded to this member. Loop thread only after startup.

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._host.requests.forward_frames cimport AnswerHead
from tenure._host.state.compiled cimport Completion

cdef struct PeerRequest:
    Completion completion       # must be first: the forwarder's callback casts this field's address to the PeerRequest
    PeerRequests* requests
    uint64_t peer
    uint64_t incarnation
    uint64_t request_id
    uint32_t flags              # ForwardFlags
    PeerRequest* older
    PeerRequest* newer          # also the link in the free list

cdef struct LostAnswer:
    uint64_t peer
    AnswerHead head

cdef struct PeerRequests:
    Forwarder* forwarder
    PeerRequest* oldest         # the ends of the list of requests that have no outcome yet
    PeerRequest* newest
    PeerRequest* free_list
    # Answers that a full send queue dropped. Each is sent later as OUTCOME_UNKNOWN, if its peer is still connected.
    Vec[LostAnswer] lost_answers

# Returns null if out of memory.
cdef PeerRequests* peer_requests_new(Forwarder* forwarder) noexcept nogil
cdef void peer_requests_free(PeerRequests* p) noexcept nogil        # call once every request has its outcome; accepts null

# Handles a frame of the kind DATA_FORWARD or DATA_GIVE_UP. Other kinds are ignored.
cdef void peer_requests_on_data(PeerRequests* p, uint64_t peer, uint32_t kind, const char* bytes, uint32_t size) noexcept nogil
# Cancels the peer's blocking commands, after a connection to or from the peer has broken or opened. The peer repeats the
# commands whose clients still wait.
cdef void peer_requests_cancel(PeerRequests* p, uint64_t peer) noexcept nogil
cdef void peer_requests_tick(PeerRequests* p) noexcept nogil
# When `peer_requests_tick` is next needed: 0 (at once) if `lost_answers` has answers to send, otherwise INT64_MAX.
cdef int64_t peer_requests_due_ns(const PeerRequests* p) noexcept nogil
