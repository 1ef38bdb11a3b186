"""Addresses and options of TCP sockets."""

from libc.stdint cimport uint16_t

from tenure._net.socket cimport sockaddr_storage, socklen_t

cdef struct SocketAddress:
    sockaddr_storage storage
    socklen_t bytes             # 0: none

# Parses a numeric address, never a name. False if it is invalid.
cdef bint tcp_resolve(const char* address, uint16_t port, sockaddr_storage* into, socklen_t* bytes) noexcept nogil
# False when it is neither IPv4 nor IPv6.
cdef bint tcp_set_port(sockaddr_storage* address, uint16_t port) noexcept nogil
# Options of the connections between hosts, each of which carries messages one way. They end when the other side is gone.
cdef void tcp_set_sending(int fd) noexcept nogil
cdef void tcp_set_receiving(int fd) noexcept nogil
