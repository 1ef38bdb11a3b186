"""The Redis addresses of all members, and which one leads. The loop owns the book; any thread may read a table."""

from libc.stdint cimport uint16_t, uint32_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._core.vec cimport Vec
from tenure._host.member cimport Member
from tenure._host.peers.roster cimport ROSTER_ADDRESS_BYTES, Roster, RosterCode, RosterEntry
from tenure._net.transport cimport Transport

cdef struct PlaceBook:
    Roster own                  # this member, whatever its id is now; empty: it serves no Redis clients
    Vec[RosterEntry] heard      # what each peer said of itself last
    uint64_t revision           # grows with every change

cdef struct Place:
    uint64_t id
    uint64_t reached            # as the leader knows it: the end of what it has of the log; 0: not known here, or this member
    bint connected              # to this member; itself always is
    uint16_t port
    char host[ROSTER_ADDRESS_BYTES]

cdef struct Places:
    # Of one instant, immutable; `places_of` finds the places behind it.
    uint64_t self_id
    uint64_t leader             # 0: none is known
    uint32_t quorum             # of members that vote
    uint32_t usable             # members that vote and are connected to this one, itself included
    uint32_t count

cdef RosterCode book_claim(PlaceBook* b, const char* address, size_t size) noexcept nogil
# A peer was reached: it learns where this member's clients are, or that it has none.
cdef void book_greet(const PlaceBook* b, Transport* t, uint32_t kind, uint64_t peer) noexcept nogil
# What a peer says of itself. Malformed bytes change nothing.
cdef void book_data(PlaceBook* b, uint64_t peer, const char* bytes, uint32_t size) noexcept nogil
cdef void book_release(PlaceBook* b) noexcept nogil

# The members of the present configuration whose places are known, in order of their ids, as a `Places`; null without memory.
cdef Blob* places_new(const PlaceBook* b, const Member* m) noexcept nogil
cdef bint places_equal(Blob* one, Blob* other) noexcept nogil
cdef const Places* places_in(Blob* table) noexcept nogil        # null for null
cdef const Place* places_of(const Places* table) noexcept nogil
cdef const Place* places_leader(const Places* table) noexcept nogil     # null: no leader, or its address is unknown
cdef bint is_connected(const Member* m, uint64_t id) noexcept nogil        # the loop
