"""Chooses the next address at which to dial a peer, and requests name lookups."""

from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t
from libc.string cimport memchr, memcmp, memset, strcmp

from tenure._core.posix cimport ETIMEDOUT
from tenure._net.resolver cimport NAME_BYTES, Lookup, Resolver, resolver_ask
from tenure._net.socket cimport (
    EADDRNOTAVAIL, EAI_AGAIN, EAI_FAIL, EAI_MEMORY, EAI_SYSTEM, ECONNREFUSED, EHOSTUNREACH, ENETUNREACH,
)
from tenure._net.tcp cimport SocketAddress, tcp_resolve, tcp_set_port

cdef enum:
    PATIENCE_NS = 1000000000    # for a name, before the addresses of its last answer are tried

DIAL_ERRORS = {
    DIAL_ERROR_NAME: "name_unknown",
    DIAL_ERROR_NAMES: "name_servers_silent",
    DIAL_ERROR_REFUSED: "refused",
    DIAL_ERROR_TIMEOUT: "timed_out",
    DIAL_ERROR_UNREACHABLE: "unreachable",
    DIAL_ERROR_TURNED_AWAY: "turned_away",
    DIAL_ERROR_BROKEN: "broken",
}


cdef void rewind(Route* route) noexcept nogil:
    route.tried = 0
    route.next_address = 0
    route.opened = False
    route.patience_ns = 0


cdef bint same_destination(const Destination* one, const Destination* other) noexcept nogil:
    return one.port == other.port and strcmp(one.host, other.host) == 0


cdef bint route_has(const Route* route, const Destination* destinations, uint32_t count) noexcept nogil:
    cdef uint32_t i
    if route.count != count:
        return False
    for i in range(count):
        if not same_destination(&route.destinations[i].at, &destinations[i]):
            return False
    return True


cdef bint route_set(Route* route, const Destination* destinations, uint32_t count) noexcept nogil:
    cdef Place* place
    cdef uint32_t i
    if count == 0 or count > ROUTE_DESTINATIONS:
        return False
    for i in range(count):
        if destinations[i].host[0] == 0 or memchr(destinations[i].host, 0, NAME_BYTES) == NULL or destinations[i].port == 0:
            return False
    memset(route.destinations, 0, sizeof(route.destinations))
    route.count = count
    route.first = 0
    rewind(route)
    for i in range(count):
        place = &route.destinations[i]
        place.at = destinations[i]
        place.numeric = tcp_resolve(
            place.at.host, place.at.port, &place.addresses[0].storage, &place.addresses[0].bytes)
        place.count = place.numeric
    return True


cdef bint route_needs_names(const Route* route) noexcept nogil:
    cdef uint32_t i
    for i in range(route.count):
        if not route.destinations[i].numeric:
            return True
    return False


cdef inline Place* present(Route* route) noexcept nogil:
    return &route.destinations[(route.first + route.tried) % route.count]


cdef bint is_ready(Route* route, Place* place, Resolver* resolver, uint64_t peer, int64_t monotonic_ns) noexcept nogil:
    """Whether the destination's addresses may be tried now. Requests a lookup first."""
    if place.numeric or place.answered:
        return True
    if place.lookup == 0 and resolver != NULL:
        place.lookup = resolver_ask(resolver, peer, place.at.host)
    if place.lookup == 0:
        place.last_error = DIAL_ERROR_NAMES
        return True
    if route.patience_ns == 0:
        route.patience_ns = monotonic_ns + PATIENCE_NS
    if monotonic_ns < route.patience_ns:
        return False
    place.last_error = DIAL_ERROR_NAMES
    return True


cdef RouteStep route_next(
        Route* route, Resolver* resolver, uint64_t peer, int64_t monotonic_ns, const SocketAddress** address
) noexcept nogil:
    cdef Place* place
    while route.tried < route.count:
        place = present(route)
        if not route.opened:
            if not is_ready(route, place, resolver, peer, monotonic_ns):
                return ROUTE_WAIT
            route.opened = True
            route.next_address = 0
            place.answered = False
        if route.next_address < place.count:
            route.dialled = place.addresses[route.next_address]
            route.next_address += 1
            address[0] = &route.dialled
            return ROUTE_ADDRESS
        route.tried += 1
        route.opened = False
        route.patience_ns = 0
    rewind(route)
    return ROUTE_END


cdef inline bint is_of_names(int32_t last_error) noexcept nogil:
    return last_error == DIAL_ERROR_NAME or last_error == DIAL_ERROR_NAMES


cdef bint route_answer(Route* route, const Lookup* lookup) noexcept nogil:
    cdef Place* place = NULL
    cdef SocketAddress other
    cdef bint silent
    cdef uint32_t i
    for i in range(route.count):
        if route.destinations[i].lookup == lookup.number:
            place = &route.destinations[i]
    if place == NULL:
        return False
    place.lookup = 0
    place.answered = True
    if lookup.code != 0:
        silent = lookup.code == EAI_AGAIN or lookup.code == EAI_FAIL or lookup.code == EAI_MEMORY or lookup.code == EAI_SYSTEM
        place.last_error = DIAL_ERROR_NAMES if silent else DIAL_ERROR_NAME
        return True
    if is_of_names(place.last_error):
        place.last_error = DIAL_ERROR_NONE
    place.count = 0
    for i in range(lookup.count):
        other = lookup.found[i]
        if not tcp_set_port(&other.storage, place.at.port):
            continue
        place.addresses[place.count] = other
        # try the last working address first: one that drops all packets costs a timeout
        if place.count and other.bytes == route.met_address.bytes and memcmp(
                &other.storage, &route.met_address.storage, other.bytes) == 0:
            place.addresses[place.count] = place.addresses[0]
            place.addresses[0] = other
        place.count += 1
    return True


cdef void route_failed(Route* route, DialError error) noexcept nogil:
    # if an old address was tried because the lookup failed, report the lookup as the problem
    if route.tried < route.count and not is_of_names(present(route).last_error):
        present(route).last_error = error


cdef void route_reached(Route* route) noexcept nogil:
    cdef Place* place
    if route.tried < route.count and route.next_address > 0:
        place = present(route)
        place.last_error = DIAL_ERROR_NONE
        route.met = place.at
        route.met_address = route.dialled
        route.first = (route.first + route.tried) % route.count
    rewind(route)


cdef void route_lost(Route* route) noexcept nogil:
    cdef uint32_t i
    for i in range(route.count):
        route.destinations[i].answered = False
    rewind(route)


cdef DialError dial_error_of_errno(int code) noexcept nogil:
    if code == ECONNREFUSED:
        return DIAL_ERROR_REFUSED
    if code == ETIMEDOUT:
        return DIAL_ERROR_TIMEOUT
    if code == EHOSTUNREACH or code == ENETUNREACH or code == EADDRNOTAVAIL:
        return DIAL_ERROR_UNREACHABLE
    return DIAL_ERROR_BROKEN
