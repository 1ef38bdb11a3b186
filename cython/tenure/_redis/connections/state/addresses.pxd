# The Redis addresses of all members, and which member leads.
#
# Only the loop touches the mutable `KnownAddresses`. Any thread may read an `AddressTable`, which is an immutable copy.

from libc.stdint cimport uint16_t, uint32_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._core.vec cimport Vec
from tenure._host.state.compiled cimport ROSTER_ADDRESS_BYTES, Member, Roster, RosterCode, RosterEntry
from tenure._net.compiled cimport Transport

cdef struct KnownAddresses:
    Roster own_address          # this member's address, stored without its id; empty if it serves no Redis clients
    Vec[RosterEntry] announced  # the address that each peer last announced
    uint64_t revision           # incremented on every change

cdef struct MemberAddress:
    uint64_t id
    uint64_t last_index         # its last log index, as known to this member as leader; 0 if unknown or for this member
    bint connected              # whether this member is connected to it; always true for this member itself
    uint16_t port
    char host[ROSTER_ADDRESS_BYTES]

cdef struct AddressTable:
    # An immutable table of addresses. Its entries follow it in memory, and `address_entries` returns them.
    uint64_t self_id
    uint64_t leader             # 0 if unknown
    uint32_t quorum             # the size of a quorum of voters
    uint32_t connected_voters   # the number of connected voters, including this member
    uint32_t count

cdef RosterCode set_own_address(KnownAddresses* b, const char* address, size_t size) noexcept nogil
# Call this when a peer connects. Sends the peer this member's Redis address, or a message that it has none.
cdef void announce_address(const KnownAddresses* b, Transport* t, uint32_t kind, uint64_t peer) noexcept nogil
# Records the address that a peer announces. Malformed bytes change nothing.
cdef void receive_address(KnownAddresses* b, uint64_t peer, const char* bytes, uint32_t size) noexcept nogil
cdef void known_addresses_release(KnownAddresses* b) noexcept nogil

# Builds an `AddressTable` of the current members with known addresses, sorted by id; null if out of memory.
cdef Blob* addresses_new(const KnownAddresses* b, const Member* m) noexcept nogil
cdef bint addresses_equal(Blob* one, Blob* other) noexcept nogil

cdef inline const AddressTable* as_address_table(Blob* table) noexcept nogil:
    if table == NULL:
        return NULL
    return <const AddressTable*>table.bytes()

cdef const MemberAddress* address_entries(const AddressTable* table) noexcept nogil
# Returns null if there is no leader, or its address is unknown.
cdef const MemberAddress* addresses_leader(const AddressTable* table) noexcept nogil
cdef bint is_connected(const Member* m, uint64_t id) noexcept nogil        # loop thread only
