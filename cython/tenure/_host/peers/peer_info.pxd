"""What this host and the others said of each other: greetings and refusals. The loop's thread; the opener before it."""

from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._core.vec cimport Vec
from tenure._host.member cimport Member
from tenure._net.handshake cimport Refusal, Refused

cdef enum:
    DATA_IDENTITY = 19          # the kind of data frame by which a group gives a host another id: an `Assignment`

cdef enum Counted:
    # What a greeting counts its receiver as.
    AS_NOBODY = 0
    AS_VOTER = 1
    AS_LEARNER = 2
    AS_REMOVED = 3

cdef enum Situation:
    # How this member stands with its group, as far as it was told.
    BELONGS = 0
    FOUNDS = 1                  # nothing is founded yet, and somebody is missing
    LOST_DISK = 2               # a voter that has neither voted nor stored anything: it waits for a new id
    OUTSIDE = 3                 # the group began without it, and has not let it in
    REMOVED = 4
    BEHIND_WORD = 5             # its directory was put back from an older copy

cdef struct Greeting:
    # The head of every frame that carries a roster, as it stands in memory.
    uint32_t group
    uint8_t counted             # Counted
    uint8_t leads               # the greeter leads
    uint8_t blank               # the greeter has neither voted nor stored anything
    uint8_t kinds               # the highest kind of change that the greeter's state machine knows; 0: as the first build's
    uint64_t nonce              # of the greeter's group; 0: it has none yet
    uint64_t instance           # of the greeter's process

cdef struct Assignment:
    uint32_t group
    uint32_t unused
    uint64_t instance           # of the process that it is for
    uint64_t member_id

cdef struct PeerInfo:
    uint64_t id
    bint greeted                # `greeting` is its latest
    Greeting greeting
    int64_t greeted_ns          # CLOCK_MONOTONIC; a greeting is repeated every two seconds
    Refused here                # why this host refused it last; code REFUSAL_NONE: it did not
    Refused there               # why it refused this host last
    int64_t here_ns             # CLOCK_MONOTONIC; a refusal is repeated every second, or over
    int64_t there_ns
    int64_t here_since_ns       # when this one was heard of first
    int64_t there_since_ns

cdef struct PeerInfos:
    Vec[PeerInfo] all       # sorted by id
    uint64_t instance           # of this process, drawn at random
    int64_t began_ns            # CLOCK_MONOTONIC
    int64_t look_ns             # when the report is compared with the last one
    Vec[char] report            # the last one
    uint64_t told_nonce         # what the last greetings said of this host
    bint told_blank
    bint told_leads
    uint32_t known              # kinds of changes that all members know, and since when (CLOCK_MONOTONIC)
    int64_t known_since_ns
    uint32_t agreed             # ... those that they have known for long enough

# What `m` says to a peer that it reaches.
cdef void greeting_make(const PeerInfos* a, const Member* m, uint64_t peer, Greeting* greeting) noexcept nogil
# Whether something changed that everybody should hear at once.
cdef bint greeting_is_due(PeerInfos* a, const Member* m) noexcept nogil
# A peer's greeting came, or that of a stranger, who is turned away with the answer. False: it is none.
cdef bint peer_info_greeted(
    PeerInfos* a, const Member* m, uint64_t id, const char* bytes, uint32_t size, bint stranger) noexcept nogil
cdef void peer_info_refused(PeerInfos* a, uint64_t id, const Refused* refused, bint here) noexcept nogil
cdef void peer_info_reached(PeerInfos* a, uint64_t id) noexcept nogil
# This host is another from now on.
cdef void peer_info_forget(PeerInfos* a) noexcept nogil
cdef const PeerInfo* peer_info_of(const PeerInfos* a, uint64_t id) noexcept nogil
# A group that counts this member among its own has another nonce than the one that it leads all alone: that one was begun anew
# beside what it had become (lease rule 9).
cdef bint peer_info_refutes(const PeerInfos* a, const Member* m, uint64_t id) noexcept nogil
# What that host says of who is where is about this member's group, or would be: one of them has none yet.
cdef bint peer_info_shares_group(const PeerInfos* a, const Member* m, uint64_t id) noexcept nogil
cdef Situation peer_info_situation(const PeerInfos* a, const Member* m) noexcept nogil
# The highest kind of change that may be written: every member of the configuration has said that it knows it, for `trial_ns`
# without a break. 0: only what every build knows.
cdef uint32_t peer_info_agreed(PeerInfos* a, const Member* m, int64_t trial_ns, int64_t monotonic_ns) noexcept nogil
# Now and then; True when the report is another than before.
cdef bint peer_info_tick(PeerInfos* a, Member* m, int64_t monotonic_ns) noexcept nogil
# The last report: see `make_report`. Null without memory.
cdef Blob* peer_info_report(const PeerInfos* a) noexcept nogil
cdef void peer_info_release(PeerInfos* a) noexcept nogil
