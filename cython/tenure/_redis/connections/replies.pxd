"""A client's pending commands, in order, and their replies. Runs on the thread that serves the client."""

from libc.stdint cimport int32_t, uint32_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._core.vec cimport Vec
from tenure._redis.call cimport Command
from tenure._redis.connections.types cimport Client, ClientSide, Op, OpKind
from tenure._store.tree.node cimport Key

# A pending command that is in no queue; null without memory.
cdef Op* op_alone(ClientSide* s, Client* client, OpKind kind, const Command* command) noexcept nogil
# Appends a pending command to the client's queue; null without memory.
cdef Op* op_new(ClientSide* s, Client* client, OpKind kind, const Command* command) noexcept nogil
# Marks an op whose reply is already in `op.reply`, so that it only waits for its turn.
cdef void op_refuse(Op* op) noexcept nogil
# Queues a known reply after those of the commands in progress. False without memory.
cdef bint reply_in_turn(ClientSide* s, Client* client, const char* reply) noexcept nogil
# Hands it to the op side. A write takes over the request, whose reply may have `reply_bytes`.
cdef void op_write(Op* op, Blob* request, uint64_t reply_bytes) noexcept nogil
# Starts the atomic write that a command about the connection or the group needs. False without memory.
cdef bint begin_atomic_write(ClientSide* s, Client* client, const Key* words, uint32_t count) noexcept nogil
# Copies the request. The read runs when its turn comes and a quorum has confirmed it.
cdef void op_read(Op* op, const Key* arguments, uint32_t count) noexcept nogil
# A fan-out to the clients of all threads; where there are none, the caller does it at once. False without memory.
cdef bint op_fanout(Op* op, const Key* filters, uint32_t count) noexcept nogil
# Cancels a blocked command, because its client is gone or was unblocked.
cdef void op_abandon(Op* op) noexcept nogil
# Appends the replies of what is answered at the head of the client's queue, as far as its output has room; False: no memory.
cdef bint ops_drain(ClientSide* s, Client* client) noexcept nogil
cdef bint ops_drainable(const ClientSide* s, const Client* client) noexcept nogil
# The client is gone.
cdef void ops_forget(Client* client) noexcept nogil
# Appends the reply that an answered op came back with. Not for a read that has yet to be run.
cdef bint append_reply(Op* op, Vec[char]* out, int32_t protocol) noexcept nogil
