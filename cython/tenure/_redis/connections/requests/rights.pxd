# The permissions of a connection's user. They are checked before each command, and sent along with scripts.

from libc.stdint cimport uint32_t

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport Command
from tenure._redis.connections.state.compiled cimport Client
from tenure._store.tree.compiled cimport Key

# Whether the client lacks permission. Then `refusal` is the error reply, of at most 256 bytes.
cdef bint is_forbidden(
    const Client* c, const Command* command, const Key* arguments, uint32_t count, char* refusal) noexcept nogil
# Like `put_command_part`, but adds the client's user, so that the leader checks its current permissions, even inside scripts.
cdef bint put_part_with_user(
    Vec[char]* parts, const Client* c, uint32_t database, const Key* arguments, uint32_t count) noexcept nogil
