# A route: a peer's possible addresses, and which to try next. Loop thread only.
#
# A peer has up to three destinations, each a host and a port. A host is a numeric address, or a name that may have several.
# One round tries every address of every destination, starting with the one that worked last. Names are resolved again in
# each round. If that fails, the previous addresses are used, so that a DNS outage does not cut off a peer. The handshake
# detects if another program answers there.

from libc.stdint cimport int32_t, int64_t, uint16_t, uint32_t, uint64_t

cdef enum:
    MAX_ROUTE_DESTINATIONS = 3

cdef enum DialError:
    DIAL_ERROR_NONE = 0
    DIAL_ERROR_UNKNOWN_NAME = 1  # the name does not resolve
    DIAL_ERROR_NAME_SERVERS = 2  # the name servers do not answer
    DIAL_ERROR_REFUSED = 3       # the connection was refused
    DIAL_ERROR_TIMEOUT = 4
    DIAL_ERROR_UNREACHABLE = 5   # no route to the host
    DIAL_ERROR_HANDSHAKE = 6     # the handshake was refused, by either side
    DIAL_ERROR_BROKEN = 7        # the connection was closed, or broke the protocol

cdef enum RouteStep:
    ROUTE_ADDRESS = 0           # dial the returned address
    ROUTE_WAIT = 1              # wait for a lookup, or until `lookup_deadline_ns`
    ROUTE_END = 2               # everything was tried: the next call begins a new round

cdef struct Destination:
    char host[HOST_NAME_BYTES]
    uint16_t port

cdef struct DestinationState:
    Destination endpoint
    bint numeric
    uint64_t lookup             # the pending lookup's number, or 0
    bint has_lookup_result      # a lookup has finished, and its addresses are still untried
    int32_t last_error          # DialError: why the last attempt failed
    uint32_t count
    SocketAddress addresses[MAX_NAME_ADDRESSES]

cdef struct Route:
    DestinationState destinations[MAX_ROUTE_DESTINATIONS]
    uint32_t count
    uint32_t first                 # where a round begins
    uint32_t tried_count           # the destinations that this round has finished
    uint32_t next_address          # of the current destination
    bint is_trying_addresses       # the current destination's addresses are being tried
    SocketAddress dialled_address  # the address that `route_next` returned last
    SocketAddress reached_address  # where the peer was last reached; kept when the destinations change
    Destination reached_destination
    int64_t lookup_deadline_ns     # CLOCK_MONOTONIC: deadline of the current name lookup; 0 = not started

cdef bint route_equals(const Route* route, const Destination* destinations, uint32_t count) noexcept nogil
