# MULTI, EXEC, DISCARD, WATCH and UNWATCH: queues a client's commands and sends them to the leader as one request.
#
# Runs on the thread that serves the client.

from libc.stdint cimport uint32_t

from tenure._redis.compiled cimport Command
from tenure._redis.connections.state.compiled cimport Client, ClientSide
from tenure._store.tree.compiled cimport Key

# Whether a request is kept until EXEC instead of being executed.
cdef bint should_queue(const Client* c, const Command* command) noexcept nogil
# Queues a request until EXEC. False if out of memory.
cdef bint queue_command(ClientSide* s, Client* c, const Command* command, const Key* arguments, uint32_t count) noexcept nogil
# Makes EXEC fail, after a command was rejected.
cdef void mark_transaction_broken(Client* c) noexcept nogil
# Like DISCARD, but without a reply. The client must have no command in progress.
cdef void discard_transaction(Client* c) noexcept nogil
# Runs MULTI, EXEC, DISCARD, WATCH or UNWATCH. False if out of memory. Sets `waits` if the command has to wait for earlier
# commands.
cdef bint run_transaction_command(
    ClientSide* s, Client* c, const Command* command, const Key* arguments, uint32_t count, bint* waits) noexcept nogil
# Sends a single write of a NOLOOP client as a transaction between author marks (tracking.pxd). False if out of memory.
cdef bint submit_marked_write(
    ClientSide* s, Client* c, const Command* command, const Key* arguments, uint32_t count) noexcept nogil
