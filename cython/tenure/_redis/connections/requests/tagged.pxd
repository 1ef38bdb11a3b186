# Waits that do not block their connection, for `tenure.connect`. Runs on the thread that serves the client.
#
#     TENURE.QUEUE tag request                                as TENURE.TAKE (commands/own_clients.pyx)
#     TENURE.POLL tag version number milliseconds prefix...   as TENURE.CHANGES, but it waits for a change (polls.pxd)
#     TENURE.CANCEL tag                                       as if the connection had ended, for this wait only
#
# Each command is answered in turn, with OK or an error. Every accepted wait later gets exactly one RESP3 push, which holds its
# tag and its reply or error. The prefixes of a poll must be sorted, and none may begin with another. A poll cancels the earlier
# polls of its connection.
#
# While a connection has waits and the member knows a leader, the connection gets a heartbeat twice a second: a push of tag 0
# and nil. A frozen member's kernel keeps the connection open, so only heartbeats distinguish a long wait from a dead member.

from libc.stdint cimport uint32_t

from tenure._redis.compiled cimport Command
from tenure._redis.connections.state.compiled cimport Client, ClientSide
from tenure._store.tree.compiled cimport Key

# Runs one of the three commands. This and `tagged_ops_drain` return False if out of memory.
cdef bint execute_tagged_command(
    ClientSide* s, Client* c, const Command* command, const Key* arguments, uint32_t count) noexcept nogil
# Appends the pushes of the waits that have ended.
cdef bint tagged_ops_drain(ClientSide* s, Client* c) noexcept nogil
# Cancels the waits of a client that has disconnected.
cdef void tagged_ops_detach(ClientSide* s, Client* c) noexcept nogil
cdef void send_tagged_heartbeats(ClientSide* s) noexcept nogil
