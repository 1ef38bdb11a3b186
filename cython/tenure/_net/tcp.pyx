"""Parses numeric addresses, and sets the options of TCP sockets between hosts."""

from libc.stdint cimport uint16_t
from libc.string cimport memcpy, memset

from tenure._net.socket cimport (
    AF_INET, AF_INET6, AI_NUMERICHOST, IPPROTO_TCP, SOCK_STREAM, SOL_SOCKET, SO_KEEPALIVE, TCP_KEEPCNT, TCP_KEEPIDLE,
    TCP_KEEPINTVL, TCP_NODELAY, TCP_USER_TIMEOUT, addrinfo, freeaddrinfo, getaddrinfo, htons, setsockopt, sockaddr_in,
    sockaddr_in6, sockaddr_storage, socklen_t,
)

cdef enum:
    # Redial if bytes stay unacknowledged for this long. TCP retransmits with exponential backoff (0.2, 0.4, 0.8 s,
    # ...), so an outage of some seconds would last twice as long. A new connection is ready a second after the network
    # heals.
    USER_TIMEOUT_MS = 2000
    KEEPALIVE_IDLE_S = 5                    # a connection whose sender is gone ends after about 10 s
    KEEPALIVE_INTERVAL_S = 2
    KEEPALIVE_COUNT = 3


cdef bint tcp_set_port(sockaddr_storage* address, uint16_t port) noexcept nogil:
    """Set the port. Returns False unless the address is IPv4 or IPv6."""
    if address.ss_family == AF_INET:
        (<sockaddr_in*>address).sin_port = htons(port)
    elif address.ss_family == AF_INET6:
        (<sockaddr_in6*>address).sin6_port = htons(port)
    else:
        return False
    return True


cdef bint tcp_parse_address(const char* address, uint16_t port, sockaddr_storage* into, socklen_t* bytes) noexcept nogil:
    cdef addrinfo hints
    cdef addrinfo* found = NULL
    memset(&hints, 0, sizeof(hints))
    hints.ai_flags = AI_NUMERICHOST
    hints.ai_socktype = SOCK_STREAM
    if address == NULL or getaddrinfo(address, NULL, &hints, &found) != 0:
        return False
    memset(into, 0, sizeof(sockaddr_storage))
    memcpy(into, found.ai_addr, found.ai_addrlen)
    bytes[0] = found.ai_addrlen
    freeaddrinfo(found)
    return tcp_set_port(into, port)


cdef void set_option(int fd, int level, int name, int value) noexcept nogil:
    # errors are ignored: these options affect only timing, not correctness
    setsockopt(fd, level, name, &value, sizeof(value))


cdef void tcp_set_sender_options(int fd) noexcept nogil:
    """Sets the options of a connection that carries messages to another host, so that it ends when that host is gone.

    This connection is never idle, since hosts send their roster every two seconds. Unacknowledged data shows that it is
    dead.
    """
    set_option(fd, IPPROTO_TCP, TCP_NODELAY, 1)
    set_option(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, USER_TIMEOUT_MS)


cdef void tcp_set_receiver_options(int fd) noexcept nogil:
    """Sets the options of a connection that carries messages from another host, so that it ends when that host is gone.

    TCP_USER_TIMEOUT is not set, because it would override the probe count and drop the connection after one lost probe.
    """
    set_option(fd, IPPROTO_TCP, TCP_NODELAY, 1)
    set_option(fd, SOL_SOCKET, SO_KEEPALIVE, 1)
    set_option(fd, IPPROTO_TCP, TCP_KEEPIDLE, KEEPALIVE_IDLE_S)
    set_option(fd, IPPROTO_TCP, TCP_KEEPINTVL, KEEPALIVE_INTERVAL_S)
    set_option(fd, IPPROTO_TCP, TCP_KEEPCNT, KEEPALIVE_COUNT)
