# CLIENT PAUSE: holds all commands of this member's clients, or only their writes, until a deadline.

from libc.stdint cimport uint32_t

from tenure._redis.compiled cimport Command
from tenure._redis.connections.state.compiled cimport Client, ClientSide
from tenure._store.tree.compiled cimport Key

cdef bint pause(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil      # False if out of memory
cdef bint unpause(ClientSide* s, Client* c) noexcept nogil                                          # False if out of memory
# Whether a command has to wait now; its client is resumed by `resume_clients`.
cdef bint is_paused(ClientSide* s, Client* c, const Command* command) noexcept nogil
# Call at every tick while clients are paused.
cdef void resume_clients(ClientSide* s) noexcept nogil
