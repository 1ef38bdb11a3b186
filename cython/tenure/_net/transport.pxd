# Peers over TCP, driven by the host's loop. Only the loop thread calls anything here.
#
# A host dials each of its peers and sends on the connection that it dialled; from a connection that it accepted it only
# reads. So each pair of hosts has two connections, and neither side has to agree with the other on which one to keep. A
# connection carries frames (`frame.pxd`): a handshake (`handshake.pxd`), then messages (`message_codec.pxd`).
#
# The transport owns its sockets, buffers and peers; the caller owns the epoll descriptor. Delivery is best effort: if the
# peer is not connected or its queue is full, the message is dropped, counted, and reported once per outage. The transport
# never blocks, starts no thread except the resolver, and never lets an unknown host dictate an allocation.
#
# A host that is not a peer yet, but knows the ids of the cluster and of this host, may send its roster before it is refused
# (`on_introduced`). So a member can rejoin even if all members that it knew were replaced.
#
# Callbacks come from `transport_on_event` (all), `transport_flush` and `transport_tick` (`on_unreachable`,
# `on_disconnected` and `on_silence`), never from inside `transport_send`. A callback may call everything here,
# `transport_close` included.

from libc.stdint cimport int64_t, uint16_t, uint32_t, uint64_t

from tenure._raft.types cimport Message
# Creates the transport and starts listening. On failure, returns null with an errno in `error`.
cdef Transport* transport_open(const TransportConfig* config, const TransportCallbacks* callbacks, int* error) noexcept nogil
# Adds a peer, which is dialled at the next tick. Addresses may be names. Returns 0, EEXIST, EINVAL or ENOMEM.
cdef int transport_add_peer(Transport* t, uint64_t id, const Destination* destinations, uint32_t count) noexcept nogil
# Sets the addresses for a peer's next dial. An open connection is kept. Returns 0, ENOENT or EINVAL.
cdef int transport_set_peer_destinations(
        Transport* t, uint64_t id, const Destination* destinations, uint32_t count) noexcept nogil
# Returns the peer's addresses and dial errors, or null for an unknown peer. Valid until the next transport call.
cdef const Route* transport_route(Transport* t, uint64_t id) noexcept nogil
# Closes both connections and forgets the peer, its incarnation included. Returns 0 or ENOENT.
cdef int transport_remove_peer(Transport* t, uint64_t id) noexcept nogil
# Changes this host's member id or start counter. Closes every connection and greets every peer again.
cdef void transport_set_identity(Transport* t, uint64_t host_id, uint64_t start_counter) noexcept nogil
cdef uint16_t transport_port(Transport* t) noexcept nogil
# Queues a message for `transport_flush`. Returns False if it was dropped (peer unknown or disconnected, or queue full).
cdef bint transport_send(Transport* t, uint32_t group, const Message* message) noexcept nogil
# Like `transport_send`, for a data frame made of `head` and `body`.
cdef bint transport_send_data(
    Transport* t, uint64_t peer, uint32_t kind, const char* head, uint32_t head_size, const char* body, uint32_t body_size
) noexcept nogil
cdef void transport_flush(Transport* t) noexcept nogil
# Handles an epoll event. Returns whether the token belongs to the transport, as shown by its high byte. Events for closed
# connections are ignored, but still return True.
cdef bint transport_on_event(Transport* t, uint64_t token, uint32_t events) noexcept nogil
# Handles reconnects, handshake timeouts and silence detection. Call it about every 10 ms.
cdef void transport_tick(Transport* t, int64_t monotonic_ns) noexcept nogil
# When the next tick is due (CLOCK_MONOTONIC): 0 for immediately, or INT64_MAX if none is needed.
cdef int64_t transport_due_ns(const Transport* t) noexcept nogil
# Returns False for an unknown peer.
cdef bint transport_peer_statistics(Transport* t, uint64_t peer, PeerStatistics* into) noexcept nogil
# How long either direction of the link has been down, or 0 for an unknown peer. Values up to two seconds are normal.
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
cdef void transport_disconnect_all(Transport* t) noexcept nogil
# For tests: closes every connection, and neither dials nor accepts any until this is called again with False.
cdef void transport_cut_off(Transport* t, bint is_cut_off) noexcept nogil
# Closes everything; accepts null. Inside a callback the memory lives until the outermost call returns. Nothing may be
# called on the transport afterwards, and it makes no more callbacks.
cdef void transport_close(Transport* t) noexcept nogil
