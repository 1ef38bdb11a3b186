# Peers over TCP, driven by the host's loop. Only the loop thread calls anything here.
#
# A host dials each of its peers and sends on the connection that it dialled; from a connection that it accepted it only
# reads. So each pair of hosts has two connections, and neither side has to agree with the other on which one to keep. A
# connection carries frames (`frame.pxd`): a handshake (`handshake.pxd`), then messages (`message_codec.pxd`).
#
# The transport owns its sockets, buffers and peers; the epoll descriptor is the caller's. It promises nothing about delivery: a
# message whose peer is not connected, or that does not fit its peer's queue, is dropped, counted and reported once per
# outage. It never blocks, starts no thread, and allocates nothing that a stranger's bytes ask for.
#
# A host that is not a peer yet, but knows the ids of the cluster and of this host, may send its roster before it is refused
# (`introduced`). So a member can rejoin even if all members that it knew were replaced.
#
# Callbacks come from `transport_on_event` (all), `transport_flush` and `transport_tick` (`unreachable`, `disconnected` and
# `fell_silent`), never from inside `transport_send`. A callback may call everything here, `transport_close` included.

from libc.stdint cimport int64_t, uint16_t, uint32_t, uint64_t

from tenure._raft.types cimport Message
# Re-exported for callers.

# Listens. Null with an errno in `error`.
cdef Transport* transport_open(const TransportConfig* config, const TransportCallbacks* callbacks, int* error) noexcept nogil
# Adds a peer with its numeric addresses or names. 0, EEXIST, EINVAL or ENOMEM. It is dialled at the next tick.
cdef int transport_add_peer(Transport* t, uint64_t id, const Destination* destinations, uint32_t count) noexcept nogil
# Updates a peer's addresses. An open connection is kept; they apply to the next dial. 0, ENOENT or EINVAL.
cdef int transport_set_peer_destinations(
        Transport* t, uint64_t id, const Destination* destinations, uint32_t count) noexcept nogil
# Where the peer is dialled and why that fails, until the transport is called again. Null: no such peer.
cdef const Route* transport_route(Transport* t, uint64_t id) noexcept nogil
# Closes both connections and forgets the peer, its incarnation included. 0 or ENOENT.
cdef int transport_remove_peer(Transport* t, uint64_t id) noexcept nogil
# Changes this host's member id or start counter. Closes every connection and greets every peer again.
cdef void transport_set_identity(Transport* t, uint64_t host_id, uint64_t start_counter) noexcept nogil
cdef uint16_t transport_port(Transport* t) noexcept nogil
# Encodes into the peer's output buffer; bytes leave at transport_flush. False when dropped (unknown, not connected, full).
cdef bint transport_send(Transport* t, uint32_t group, const Message* message) noexcept nogil
# The same for bytes of the host's own, given in two pieces.
cdef bint transport_send_data(
    Transport* t, uint64_t peer, uint32_t kind, const char* head, uint32_t head_size, const char* body, uint32_t body_size
) noexcept nogil
cdef void transport_flush(Transport* t) noexcept nogil
# epoll reported `events` for `data.u64`; True when the token belongs to the transport (tokens carry a tag in the high byte).
# A token of a connection that is gone is the transport's too, and does nothing.
cdef bint transport_on_event(Transport* t, uint64_t token, uint32_t events) noexcept nogil
# Reconnects, handshake time-outs, silence; called about every 10 ms.
cdef void transport_tick(Transport* t, int64_t monotonic_ns) noexcept nogil
# The instant of CLOCK_MONOTONIC at which a tick is wanted next; 0: at once, INT64_MAX: none is needed now.
cdef int64_t transport_due_ns(const Transport* t) noexcept nogil
# False: no such peer.
cdef bint transport_statistics(Transport* t, uint64_t peer, PeerStatistics* into) noexcept nogil
# For how long one of the two directions to this peer has not worked. Up to two seconds are normal. 0: no such peer.
cdef int64_t transport_outage_ns(Transport* t, uint64_t peer) noexcept nogil
# Call when a peer reports that nothing arrives from this host. Replaces the connection to that peer.
cdef void transport_redial(Transport* t, uint64_t peer) noexcept nogil
# Drops all that is queued for the peers, by replacing this host's connections to them. A peer then closes its end of the old
# connection, which also drops what kernels and proxies hold.
cdef void transport_drop_queued(Transport* t) noexcept nogil
cdef void transport_totals(Transport* t, TransportStatistics* into) noexcept nogil
# Replaces the credentials for new connections, and closes those whose secret was removed. Only for a transport that was
# opened with TLS.
cdef void transport_set_tls(Transport* t, TlsContext* context) noexcept nogil
# How long either side of a handshake may take (2 s unless set).
cdef void transport_set_handshake_timeout(Transport* t, int64_t timeout_ns) noexcept nogil
# Closes every connection, so that peers notice that this host has stopped reading.
cdef void transport_hang_up(Transport* t) noexcept nogil
# Closes everything; null is fine. Inside a callback the memory lives until the outermost call returns. Nothing may be
# called on the transport afterwards, and it makes no more callbacks.
cdef void transport_close(Transport* t) noexcept nogil
