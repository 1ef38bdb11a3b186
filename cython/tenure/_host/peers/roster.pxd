"""Who is where: the addresses of a cluster's members as one host knows them. The loop's thread; the opener before it."""

from libc.stdint cimport uint16_t, uint32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._raft.types cimport Entry

cdef enum:
    ROSTER_ADDRESS_BYTES = 264  # "host:port" and "[host]:port", numeric or a name, the end marked by a zero
    ROSTER_MEMBERS = 256        # more are refused
    DATA_ROSTER = 17            # the kind of data frame that carries a greeting (peer_info.pxd) and an encoded roster

cdef enum RosterCode:
    ROSTER_SAME = 0
    ROSTER_CHANGED = 1
    ROSTER_MALFORMED = 2
    ROSTER_FULL = 3             # too many members, or no memory

cdef struct RosterEntry:
    uint64_t id
    uint64_t index              # of the log entry that let the member in; 0 = known from the start
    uint64_t start              # of the member, which told this address itself; 0 = others did
    char address[ROSTER_ADDRESS_BYTES]      # empty: removed, and its id is never used again

cdef struct Roster:
    Vec[RosterEntry] entries    # sorted by id
    uint64_t revision           # grows with every change
    RosterEntry own             # what this host tells of itself; id 0: nothing

cdef const RosterEntry* roster_find(const Roster* roster, uint64_t id) noexcept nogil
# What a later entry of the log says replaces what an earlier one said; beside one entry what the latest start told does.
# Size 0: it was removed.
cdef RosterCode roster_set(
    Roster* roster, uint64_t id, uint64_t index, uint64_t start, const char* address, size_t size) noexcept nogil
# This host is found there: it tells so itself, and nobody's word on it counts any more.
cdef RosterCode roster_claim(Roster* roster, uint64_t id, uint64_t start, const char* address, size_t size) noexcept nogil
# A committed change of membership: who comes brings an address along, who goes is remembered.
cdef RosterCode roster_learn(Roster* roster, const Entry* entry) noexcept nogil
# Splits an address that `roster_set` took. `host` has room for ROSTER_ADDRESS_BYTES.
cdef void roster_split(const RosterEntry* entry, char* host, uint16_t* port) noexcept nogil
cdef bint roster_encode(const Roster* roster, Vec[char]* out) noexcept nogil
# Takes over what is newer in the bytes of another host's roster. Malformed ones change nothing.
cdef RosterCode roster_merge(Roster* roster, const char* bytes, uint32_t size) noexcept nogil
cdef void roster_release(Roster* roster) noexcept nogil


cdef class RosterView:
    cdef Roster roster
    cdef bint check(self, RosterCode code) except? -1
