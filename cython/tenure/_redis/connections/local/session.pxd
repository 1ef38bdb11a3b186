# Commands about the connection or this member: answered at once, never fenced. Runs on the client's thread.

from libc.stdint cimport uint32_t

from tenure._redis.compiled cimport Command
from tenure._redis.connections.state.compiled cimport Client, ClientSide
from tenure._store.tree.compiled cimport Key

# Appends the reply to the client's output; may set `closing`. False if out of memory.
cdef bint session_execute(
    ClientSide* s, Client* client, const Command* command, const Key* arguments, uint32_t count) noexcept nogil
