"""CLIENT: what a member knows of its clients, and what one may do to another. The thread of the client's side.

Clients of other threads are theirs alone, so an *errand* goes from thread to thread and home again (`OP_IS_ERRAND`).
"""

from libc.stdint cimport uint32_t

from tenure._redis.connections.types cimport Client, ClientSide, Op
from tenure._store.node cimport Key

cdef bint client(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil        # False without memory
# False: refused, and the reply says so.
cdef bint set_name(Client* c, const Key* name) noexcept nogil
# Shuts a client's socket down and closes it. Replies that were already sent may still arrive.
cdef void end_client(ClientSide* s, Client* c) noexcept nogil
# What an errand does at one side.
cdef void visit_side(ClientSide* s, Op* op) noexcept nogil
