"""The Redis addresses of all members, and which one leads. The loop owns the book; any thread may read a table."""

from libc.stdint cimport uint16_t, uint32_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._core.vec cimport Vec
from tenure._host.member cimport Member
from tenure._host.peers.roster cimport ROSTER_ADDRESS_BYTES, Roster, RosterCode, RosterEntry
from tenure._net.transport cimport Transport

cdef struct AddressBook:
    Roster own                  # this member, whatever its id is now; empty: it serves no Redis clients
    Vec[RosterEntry] heard      # the address that each peer last announced
    uint64_t revision           # grows with every change

cdef struct MemberAddress:
    uint64_t id
    uint64_t reached            # the last index of its log, if this member leads; 0: unknown, or this member
    bint connected              # to this member; itself always is
    uint16_t port
    char host[ROSTER_ADDRESS_BYTES]

cdef struct AddressTable:
    # An immutable table of addresses. `addresses_of` returns the entries that follow it.
    uint64_t self_id
    uint64_t leader             # 0: none is known
    uint32_t quorum             # of members that vote
    uint32_t usable             # members that vote and are connected to this one, itself included
    uint32_t count

cdef RosterCode book_claim(AddressBook* b, const char* address, size_t size) noexcept nogil
# A peer was reached: send it this member's Redis address, or say that there is none.
cdef void book_greet(const AddressBook* b, Transport* t, uint32_t kind, uint64_t peer) noexcept nogil
# Records the address that a peer announces. Malformed bytes change nothing.
cdef void book_data(AddressBook* b, uint64_t peer, const char* bytes, uint32_t size) noexcept nogil
cdef void book_release(AddressBook* b) noexcept nogil

# Builds a `AddressTable` of the current members with known addresses, sorted by id; null without memory.
cdef Blob* addresses_new(const AddressBook* b, const Member* m) noexcept nogil
cdef bint addresses_equal(Blob* one, Blob* other) noexcept nogil

cdef inline const AddressTable* addresses_in(Blob* table) noexcept nogil:
    if table == NULL:
        return NULL
    return <const AddressTable*>table.bytes()

cdef const MemberAddress* addresses_of(const AddressTable* table) noexcept nogil
# Null: there is no leader, or its address is unknown.
cdef const MemberAddress* addresses_leader(const AddressTable* table) noexcept nogil
cdef bint is_connected(const Member* m, uint64_t id) noexcept nogil        # the loop
