# Addresses and options of TCP sockets.

from libc.stdint cimport uint16_t

from tenure._net.socket cimport sockaddr_storage, socklen_t

cdef struct SocketAddress:
    sockaddr_storage storage
    socklen_t bytes             # 0: none

# Parses a numeric address, never a name. False if it is invalid.
cdef bint tcp_parse_address(const char* address, uint16_t port, sockaddr_storage* into, socklen_t* bytes) noexcept nogil
