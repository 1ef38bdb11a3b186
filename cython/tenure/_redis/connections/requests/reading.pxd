# Runs read-only commands on this member's committed state, after a fence.
#
# Runs on the thread that serves the client.

from libc.stdint cimport uint32_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._redis.compiled cimport Command
from tenure._redis.connections.state.compiled cimport Client, ClientSide
from tenure._store.tree.compiled cimport Key

cdef enum Reading:
    READING_DONE = 0            # the reply is in the client's output
    READING_ENDED = 1           # found an expired key, so it must run as an atomic write; the output is unchanged
    READING_MEMORY = 2

cdef Reading read_here(
    ClientSide* s, Client* c, const Command* command, uint32_t database, const Key* arguments, uint32_t count) noexcept nogil
# Like `request_of`, but resolves `$` in a blocking XREAD against the local state. Such a command has always passed a fence.
cdef Blob* request_for_leader(
    ClientSide* s, const Client* c, const Command* command, uint32_t database, const Key* arguments,
    uint32_t count) noexcept nogil
# Estimates how many bytes of the first key's value a command could return or copy. The estimate is used only to limit how
# much a client may have in progress.
cdef uint64_t value_bytes_of(
    ClientSide* s, const Command* command, uint32_t database, const Key* arguments, uint32_t count) noexcept nogil
