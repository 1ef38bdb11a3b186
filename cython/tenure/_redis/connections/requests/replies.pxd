# A client's pending commands, in order, and their replies. Runs on the thread that serves the client.

from libc.stdint cimport int32_t, uint32_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport Command
from tenure._redis.connections.state.compiled cimport Client, ClientSide, Op, OpKind
from tenure._store.tree.compiled cimport Key

# Appends a pending command to the client's queue; null if out of memory.
cdef Op* op_new(ClientSide* s, Client* client, OpKind kind, const Command* command) noexcept nogil
# Marks an op whose reply is already in `op.reply`, so that it only waits for its turn.
cdef void op_mark_reply_ready(Op* op) noexcept nogil
# Queues a known reply after those of the commands in progress. False if out of memory.
cdef bint queue_reply(ClientSide* s, Client* client, const char* reply) noexcept nogil
# Hands a write to the op side, and takes over `request`. `reply_bytes` is the estimated size of the reply.
cdef void op_submit_write(Op* op, Blob* request, uint64_t reply_bytes) noexcept nogil
# Sends `words` to the leader as an atomic write, on behalf of a session command such as CONFIG SET. False if out of memory.
cdef bint begin_atomic_write(ClientSide* s, Client* client, const Key* words, uint32_t count) noexcept nogil
# Copies the request. The read runs when its turn comes and a quorum has confirmed it.
cdef void op_submit_read(Op* op, const Key* arguments, uint32_t count) noexcept nogil
# Requests a ReadIndex, whose result goes to `SignIn.fence`. The client must have no ops. False if out of memory.
cdef bint op_submit_fence(ClientSide* s, Client* client, bint has_short_timeout) noexcept nogil
# Starts a fan-out to the clients of all threads. Without I/O threads, the caller visits the clients itself. Returns False
# if out of memory.
cdef bint op_submit_fanout(Op* op, const Key* filters, uint32_t count) noexcept nogil
# Cancels a blocked command, because its client is gone or was unblocked.
cdef void op_abandon(Op* op) noexcept nogil
# Appends the replies of the answered ops at the head of the client's queue, until the client's output reaches its limit.
# False if out of memory.
cdef bint ops_drain(ClientSide* s, Client* client) noexcept nogil
cdef bint can_drain_ops(const ClientSide* s, const Client* client) noexcept nogil
# Detaches the ops of a client that has disconnected, and cancels a blocked one.
cdef void ops_detach_client(Client* client) noexcept nogil
# Appends an answered op's reply. Must not be used for a read that has not run yet.
cdef bint append_reply(Op* op, Vec[char]* out, int32_t protocol) noexcept nogil
# Appends the error reply for a Code or an Outcome.
cdef bint put_code_error(Vec[char]* out, int32_t code) noexcept nogil
