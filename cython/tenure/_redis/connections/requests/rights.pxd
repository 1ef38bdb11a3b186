"""The permissions of a connection's user. They are checked before each command, and sent along with scripts."""

from libc.stdint cimport uint32_t

from tenure._core.blob cimport Blob
from tenure._core.vec cimport Vec
from tenure._redis.call cimport Command
from tenure._redis.connections.state.types cimport Client
from tenure._store.tree.node cimport Key

# Whether the client lacks permission. Then `refusal` is the error reply, of at most 256 bytes.
cdef bint is_forbidden(
    const Client* c, const Command* command, const Key* arguments, uint32_t count, char* refusal) noexcept nogil
# The user whose rules apply inside a script that runs on this member; empty if it is unrestricted.
cdef Key user_of(const Client* c) noexcept nogil
# `request_new` and `put_command_part` for a client's command. They add the client's user, so that the leader checks its
# current permissions, also inside scripts.
cdef Blob* request_of(
    const Client* c, const Command* command, uint32_t database, const Key* arguments, uint32_t count) noexcept nogil
cdef bint put_part_of(
    Vec[char]* parts, const Client* c, uint32_t database, const Key* arguments, uint32_t count) noexcept nogil
