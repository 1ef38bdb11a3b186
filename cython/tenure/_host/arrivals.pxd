# Makes a host listen for connections from its peers. `arrivals.pyx` dispatches the messages that arrive.

from tenure._net.compiled cimport TransportConfig

# Opens the transport and its listener. Add the peers to `host.transport` before the host starts. Returns 0 or an errno.
cdef int host_listen(Host* host, TransportConfig* config) noexcept nogil
