"""Administrative commands other than INFO and CLIENT. Each is answered as far as it applies here, or refused by name."""

from libc.stdint cimport int64_t, uint32_t

from tenure._redis.call cimport Command
from tenure._redis.connections.state.types cimport Client, ClientSide
from tenure._store.tree.node cimport Key

# Runs a command that was declared as SESSION_OPERATION. False without memory.
cdef bint operate(ClientSide* s, Client* c, const Command* command, const Key* arguments, uint32_t count) noexcept nogil
cdef int64_t resident_bytes() noexcept nogil        # the resident memory of this process, or 0 if it is unknown
