"""Starts a host's listener for peers, whose messages `arrivals.pyx` dispatches."""

from tenure._host.host_state cimport Host
from tenure._net.transport cimport TransportConfig

# Opens the transport and its listener. Add the peers to `host.transport` before the host starts. Returns 0 or an errno.
cdef int host_listen(Host* host, TransportConfig* config) noexcept nogil
