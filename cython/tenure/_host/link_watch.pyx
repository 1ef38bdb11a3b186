"""Forwards the transport's link events to the groups and to the peer."""

from libc.stdint cimport int64_t, uint64_t

from tenure._core.compiled cimport clock_monotonic_ns
from tenure._host.group.compiled cimport member_notify_silent_peer
from tenure._host.peers.compiled cimport PeerInfo, peer_info_find, peer_info_record_progress
from tenure._host.requests.compiled cimport peer_requests_cancel
from tenure._net.compiled cimport SILENCE_TIMEOUT_NS, PeerStatistics, transport_peer_statistics, transport_send_data
from tenure._raft.compiled cimport raft_record_frame_progress
from tenure._raft.state cimport Progress, Raft
from tenure._raft.types cimport LEADER


cdef void link_on_disconnected(void* context, uint64_t peer) noexcept nogil:
    """Cancel a disconnected peer's requests. This is a transport callback, and `context` is the host."""
    cdef Host* host = <Host*>context
    cdef size_t group
    for group in range(host.replicas.size):
        peer_requests_cancel(wake_replica(host, group).peer_requests, peer)


cdef void link_on_silence(void* context, uint64_t peer) noexcept nogil:
    member_notify_silent_peer(first_member(<Host*>context), peer)


cdef void link_on_connected(Host* host, uint64_t peer) noexcept nogil:
    """Call when the connection to a peer has opened, after the greeting."""
    cdef PeerStatistics link
    if transport_peer_statistics(host.transport, peer, &link) and link.is_silent:
        transport_send_data(host.transport, peer, DATA_REDIAL, NULL, 0, NULL, 0)


cdef void note_progress(Host* host, uint64_t peer, bint only_as_leader) noexcept nogil:
    """Report progress to every group: they share the connection, so one large frame delays all their heartbeats."""
    cdef Raft* raft
    cdef size_t group
    peer_info_record_progress(&host.peer_infos, peer, clock_monotonic_ns())
    for group in range(host.replicas.size):
        raft = host.replicas.data[group].member.raft
        if raft.role == LEADER or not only_as_leader:
            raft_record_frame_progress(raft, peer)


cdef void link_on_progress(void* context, uint64_t peer) noexcept nogil:
    cdef Host* host = <Host*>context
    note_progress(host, peer, False)
    transport_send_data(host.transport, peer, DATA_PROGRESS, NULL, 0, NULL, 0)


cdef void link_on_progress_report(Host* host, uint64_t peer) noexcept nogil:
    """Handles a DATA_PROGRESS frame."""
    # Followers ignore the report: if it got through, so do the leader's heartbeats.
    note_progress(host, peer, True)


cdef bint has_stopped_replying(const Host* host, const Raft* raft, const Progress* p, int64_t monotonic_ns) noexcept nogil:
    cdef const PeerInfo* known
    if p.silent_ticks * host.config.tick_ns < SILENCE_TIMEOUT_NS or p.silent_ticks < 3 * raft.config.heartbeat_ticks:
        return False
    known = peer_info_find(&host.peer_infos, p.id)
    return known == NULL or monotonic_ns - known.progressed_ns >= SILENCE_TIMEOUT_NS


cdef void link_check_followers(Host* host, int64_t monotonic_ns) noexcept nogil:
    """Cancel the blocked requests of followers that have been unresponsive for a long time. Call about once a second."""
    # A follower on an earlier release does not detect a silent connection from the leader, and keeps sending greetings. A job
    # popped for that follower would be lost.
    cdef const Raft* raft
    cdef size_t group, i
    for group in range(host.replicas.size):
        raft = host.replicas.data[group].member.raft
        for i in range(raft.progress.size if raft.role == LEADER else 0):
            if raft.progress.data[i].id != raft.config.id and has_stopped_replying(
                    host, raft, &raft.progress.data[i], monotonic_ns):
                peer_requests_cancel(wake_replica(host, group).peer_requests, raft.progress.data[i].id)
