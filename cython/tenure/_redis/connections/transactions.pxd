"""MULTI, EXEC, DISCARD, WATCH and UNWATCH: queues a client's commands and sends them to the leader as one request.

The client's thread.
"""

from libc.stdint cimport uint32_t

from tenure._redis.call cimport Command
from tenure._redis.connections.types cimport Client, ClientSide
from tenure._store.node cimport Key

# Whether a request is kept until EXEC instead of being executed.
cdef bint is_collecting(const Client* c, const Command* command) noexcept nogil
# Keeps it. False without memory.
cdef bint collect(ClientSide* s, Client* c, const Command* command, const Key* arguments, uint32_t count) noexcept nogil
# Something was refused: there will be no transaction.
cdef void break_transaction(Client* c) noexcept nogil
# One of the five. False without memory; `waits`: it has to wait for what is under way.
cdef bint transact(
    ClientSide* s, Client* c, const Command* command, const Key* arguments, uint32_t count, bint* waits) noexcept nogil
# Sends a single write of a NOLOOP client as a transaction between author marks (tracking.pxd). False without memory.
cdef bint write_marked(ClientSide* s, Client* c, const Command* command, const Key* arguments, uint32_t count) noexcept nogil
