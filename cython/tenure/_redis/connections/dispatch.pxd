"""Checks a parsed request, chooses where it runs, and counts it. Runs on the thread that serves the client.

A read under the lease is answered at once, after its own fence. A command that has to wait becomes an op (`replies.pyx`).
A client's commands run in order, but its writes follow each other into the log without waiting for replies.
"""

from libc.stdint cimport uint32_t

from tenure._redis.connections.state.types cimport Client, ClientSide
from tenure._store.tree.node cimport Key

# False: the request has to wait, and the caller offers it again later.
cdef bint handle_request(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil
