# Runs read-only commands on this member's committed state, after a fence.
#
# Runs on the thread that serves the client.

from libc.stdint cimport uint32_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._redis.compiled cimport Command
from tenure._redis.connections.state.compiled cimport Client, ClientSide
from tenure._store.tree.compiled cimport Key

cdef enum ReadResult:
    READ_DONE = 0               # the reply is in the client's output
    READ_UNDECIDED = 1          # must run as an atomic write, as after finding an expired key; the output is unchanged
    READ_NO_MEMORY = 2

cdef ReadResult read_locally(
    ClientSide* s, Client* c, const Command* command, uint32_t database, const Key* arguments, uint32_t count) noexcept nogil
# Like `request_new_with_user`, but resolves `$` in a blocking XREAD against the local state. Such a command has always
# passed a fence.
cdef Blob* leader_request_new(
    ClientSide* s, const Client* c, const Command* command, uint32_t database, const Key* arguments,
    uint32_t count) noexcept nogil
# Estimates how many bytes of the first key's value a command could return or copy. The estimate is used only to limit how
# much a client may have in progress.
cdef uint64_t estimate_value_bytes(
    ClientSide* s, const Command* command, uint32_t database, const Key* arguments, uint32_t count) noexcept nogil
