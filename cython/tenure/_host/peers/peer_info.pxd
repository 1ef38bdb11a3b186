"""Peer info: the greetings and refusals exchanged with other hosts. Loop thread only, once it runs."""

from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._core.evaluation cimport Builds
from tenure._core.vec cimport Vec
from tenure._host.member cimport Member
from tenure._net.handshake cimport Refusal, Refused

cdef enum:
    DATA_IDENTITY = 19          # the kind of data frame by which a group gives a host another id: an `Assignment`

cdef enum Counted:
    # The role that a greeting's sender attributes to its receiver.
    AS_UNKNOWN = 0
    AS_VOTER = 1
    AS_LEARNER = 2
    AS_REMOVED = 3

cdef enum Situation:
    # This member's membership status, according to its peers.
    BELONGS = 0
    FOUNDS = 1                  # the group is not founded yet, and a founder is missing
    LOST_DISK = 2               # a voter that has neither voted nor stored anything: it waits for a new id
    OUTSIDE = 3                 # the group began without it, and has not added it
    REMOVED = 4
    BEHIND_WORD = 5             # its directory was restored from an older copy

cdef struct Greeting:
    # The header of every frame that carries a roster. It is sent in its memory layout.
    uint32_t group
    uint8_t counted             # Counted
    uint8_t leads               # the sender is the leader
    uint8_t blank               # the sender has neither voted nor stored anything
    # The highest kind of change that the sender's state machine knows; 0: the kinds of the first build.
    uint8_t kinds
    uint64_t nonce              # identifies the sender's group; 0: the sender has no group yet
    uint64_t instance           # identifies the sender's process

cdef struct Assignment:
    uint32_t group
    uint32_t unused
    uint64_t instance           # the instance of the process that it is meant for
    uint64_t member_id

cdef struct PeerInfo:
    uint64_t id
    bint greeted                # the host has sent a greeting; `greeting` is the latest
    Greeting greeting
    int64_t greeted_ns          # CLOCK_MONOTONIC; a greeting is repeated every two seconds
    Refused here                # this host's last refusal of the peer; code REFUSAL_NONE: none
    Refused there               # the peer's last refusal of this host
    int64_t here_ns             # CLOCK_MONOTONIC; a refusal is repeated every second while it applies
    int64_t there_ns
    int64_t here_since_ns       # when this refusal first occurred
    int64_t there_since_ns

cdef struct PeerInfos:
    Vec[PeerInfo] all       # sorted by id
    uint64_t instance           # a random number that identifies this process
    int64_t began_ns            # CLOCK_MONOTONIC
    int64_t check_ns             # when the report is next rebuilt and compared with the last one
    Vec[char] report            # the last report; see `make_report`
    uint64_t told_nonce         # the `told_` fields are what this host's last greetings said about it
    bint told_blank
    bint told_leads

# Builds the greeting that `m` sends to a peer.
cdef void greeting_make(const PeerInfos* a, const Member* m, uint64_t peer, Greeting* greeting) noexcept nogil
# Whether something has changed that all peers should hear at once.
cdef bint greeting_is_due(PeerInfos* a, const Member* m) noexcept nogil
# Records the greeting of a peer, or of an unknown host that is being refused. False if it is malformed.
cdef bint peer_info_greeted(
    PeerInfos* a, const Member* m, uint64_t id, const char* bytes, uint32_t size, bint stranger) noexcept nogil
cdef void peer_info_refused(PeerInfos* a, uint64_t id, const Refused* refused, bint here) noexcept nogil
cdef void peer_info_reached(PeerInfos* a, uint64_t id) noexcept nogil
# Forgets all peer info, because this host has a new id.
cdef void peer_info_forget(PeerInfos* a) noexcept nogil
cdef const PeerInfo* peer_info_of(const PeerInfos* a, uint64_t id) noexcept nogil
# Whether the greeting of host `id` shows that this member founded its one-member group by mistake, after a lost disk (lease
# rule 9). The evidence is that a group with a different nonce counts this member as a voter or learner.
cdef bint peer_info_refutes(const PeerInfos* a, const Member* m, uint64_t id) noexcept nogil
# Whether the roster of host `id` concerns this member's group. Also true if this member has no group yet.
cdef bint peer_info_shares_group(const PeerInfos* a, const Member* m, uint64_t id) noexcept nogil
# Whether any host has lately greeted this one as a voter or a learner.
cdef bint peer_info_is_counted(const PeerInfos* a) noexcept nogil
cdef Situation peer_info_situation(const PeerInfos* a, const Member* m) noexcept nogil
# Sets `lowest` and `heard` from the greetings of the configuration's members.
cdef void peer_info_builds(const PeerInfos* a, const Member* m, Builds* builds) noexcept nogil
# Call periodically. True if the report has changed.
cdef bint peer_info_tick(PeerInfos* a, Member* m, int64_t monotonic_ns) noexcept nogil
# The last report: see `make_report`. Null without memory.
cdef Blob* peer_info_report(const PeerInfos* a) noexcept nogil
cdef void peer_info_release(PeerInfos* a) noexcept nogil
