# The roster: the addresses of a cluster's members as one host knows them. Loop thread only after startup.

from libc.stdint cimport uint16_t, uint32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._raft.types cimport Entry

cdef enum:
    ROSTER_ADDRESS_BYTES = 264  # capacity for "host:port" or "[host]:port" and a NUL; the host is numeric or a name
    MAX_ROSTER_MEMBERS = 256    # the maximum number of entries
    DATA_ROSTER = 17            # the kind of data frame that carries a greeting (peer_info.pxd) and an encoded roster

cdef enum RosterCode:
    ROSTER_UNCHANGED = 0
    ROSTER_CHANGED = 1
    ROSTER_MALFORMED = 2
    ROSTER_FULL = 3             # too many members
    ROSTER_NO_MEMORY = 4

cdef struct RosterEntry:
    uint64_t id
    uint64_t index                      # the log index at which the member was added or removed; 0 = known from the start
    uint64_t start_counter              # the member's start counter, if it announced this address itself; else 0
    char address[ROSTER_ADDRESS_BYTES]  # empty: the member was removed, and its id is never used again

cdef struct Roster:
    Vec[RosterEntry] entries    # sorted by id
    uint64_t revision           # grows with every change
    RosterEntry own             # the address that this host announces for itself; id 0: none

cdef const RosterEntry* roster_find(const Roster* roster, uint64_t id) noexcept nogil
# Sets a member's address, unless the roster's entry is newer. A higher log index is newer; at the same index, a higher
# start counter is. `size` 0 means that the member was removed.
cdef RosterCode roster_set(
    Roster* roster, uint64_t id, uint64_t index, uint64_t start, const char* address, size_t size) noexcept nogil
# Sets this host's own address, which overrides the address that other hosts' rosters have for this host.
cdef RosterCode roster_set_own(Roster* roster, uint64_t id, uint64_t start, const char* address, size_t size) noexcept nogil
# Applies a committed membership change. Records the address of each added member. A removed member keeps its entry,
# with an empty address.
cdef RosterCode roster_apply_change(Roster* roster, const Entry* entry) noexcept nogil
# Splits an entry's validated address into host and port. `host` needs a capacity of ROSTER_ADDRESS_BYTES.
cdef void roster_split_address(const RosterEntry* entry, char* host, uint16_t* port) noexcept nogil
cdef bint roster_encode(const Roster* roster, Vec[char]* out) noexcept nogil
# Merges another host's encoded roster, taking the entries that are newer than this roster's. A malformed roster changes
# nothing.
cdef RosterCode roster_merge(Roster* roster, const char* bytes, uint32_t size) noexcept nogil
cdef void roster_release(Roster* roster) noexcept nogil


cdef class RosterView:
    cdef Roster roster
    cdef bint check(self, RosterCode code) except? -1
