# CLIENT: lists and controls a member's clients. Runs on the thread that serves the client.
#
# Only its own thread may touch a client, so a request about all clients, a *fan-out*, visits each thread and returns
# (`OP_KIND_FANOUT`).

from tenure._redis.connections.state.compiled cimport Client, ClientSide, Op

# Shuts a client's socket down and closes it. Replies that were already sent may still arrive.
cdef void shutdown_client(ClientSide* s, Client* c) noexcept nogil
# Runs a fan-out for the clients of one thread.
cdef void apply_fanout(ClientSide* s, Op* op) noexcept nogil
