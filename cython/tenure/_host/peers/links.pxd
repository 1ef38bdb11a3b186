"""Keeps the transport's peers in line with the roster and the configurations. Loop thread only, once it runs."""

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._core.vec cimport Vec
from tenure._host.member cimport Member
from tenure._host.peers.peer_info cimport PeerInfos
from tenure._host.peers.roster cimport Roster, RosterEntry
from tenure._host.replica cimport Replica
from tenure._net.transport cimport Transport

cdef struct Leaving:
    uint64_t id
    int64_t until_ns            # CLOCK_MONOTONIC

cdef struct PeerLinks:
    uint64_t self_id
    Roster roster
    uint64_t seen_revision      # the roster's revision when the transport's peers were last updated
    bint reconfigured           # a configuration has changed since that update
    Vec[RosterEntry] given      # the peers' addresses from this member's settings
    Vec[RosterEntry] heard      # the addresses that peers last announced themselves
    Vec[uint64_t] dialled       # the peers that the transport has
    Vec[Leaving] leaving        # peers that are in no configuration: removed, or not added yet
    int64_t tell_at_ns

# Call after applying entries. Connects to new members, and drops removed ones after a delay. Returns whether the roster or
# a configuration has changed.
cdef bint links_follow(
    PeerLinks* n, const Vec[Replica]* replicas, Transport* t, int64_t monotonic_ns) noexcept nogil
# Call periodically. Repeats the greeting to the peers.
cdef void links_tick(
    PeerLinks* n, const PeerInfos* a, const Member* m, Transport* t, int64_t monotonic_ns) noexcept nogil
# Sends the greeting and the roster to a newly connected peer. They go first, because the peer may not know this host.
cdef void links_greet(
    const PeerLinks* n, const PeerInfos* a, const Member* m, Transport* t, uint64_t peer) noexcept nogil
# Call when this host has taken a new member id.
cdef void links_rename(PeerLinks* n, Transport* t, uint64_t id) noexcept nogil
cdef int64_t links_due_ns(const PeerLinks* n) noexcept nogil
# Dials a host for a few seconds, to learn its identity.
cdef void links_meet(
    PeerLinks* n, Transport* t, uint64_t id, const char* address, size_t size, int64_t monotonic_ns) noexcept nogil
# Handles a roster from `host`, which is a peer or an unknown host. The roster is merged only with `of_own_group`: the
# sender is in this member's group, or this member has no group yet.
cdef void links_data(PeerLinks* n, uint64_t host, const char* bytes, uint32_t size, bint of_own_group) noexcept nogil
# Adds a peer's address from the settings. False without memory.
cdef bint links_give(PeerLinks* n, uint64_t id, const char* address, size_t size) noexcept nogil
# The state of each peer's connection, for `decode_peers`; null without memory.
cdef Blob* links_peers(
    const PeerLinks* n, const Vec[Replica]* replicas, Transport* t, int64_t monotonic_ns) noexcept nogil
cdef void links_release(PeerLinks* n) noexcept nogil
