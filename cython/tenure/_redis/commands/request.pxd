# The format in which Redis commands are sent to the leader, and the leader's answers.
#
#     request        language u8 = 1, protocol u8, command
#     transaction    language u8 = 1, protocol u8 + 0x80, then varints (_store/tree/codec.pxd): watched key count,
#                    part count
#                    watched    database, key, version of the key's last change (0: the key does not exist)
#                    part       0, a precomputed reply; or 1, command
#     watch          language u8 = 1, 0x40, command, whose arguments are keys
#     command        database, argument count, length-prefixed arguments
#
# The answer is the RESP reply for the client. A transaction's answer is an array, or nil if a watched key has changed. A
# watch's answer is its keys, each encoded as `watched`.

from libc.stdint cimport int32_t, uint32_t

from tenure._core.blob cimport Blob
from tenure._core.vec cimport Vec
from tenure._store.tree.compiled cimport Key

# Encodes a command as a request. Returns null if out of memory.
cdef Blob* request_new(int32_t protocol, uint32_t database, const Key* arguments, uint32_t count) noexcept nogil
cdef Blob* watch_request_new(uint32_t database, const Key* keys, uint32_t count) noexcept nogil

# These two append a part to a transaction's buffer. They return False if out of memory.
cdef bint put_reply_part(Vec[char]* out, const char* reply, size_t size) noexcept nogil
cdef bint put_command_part(Vec[char]* out, uint32_t database, const Key* arguments, uint32_t count) noexcept nogil
cdef Blob* transaction_new(
    int32_t protocol, const Vec[char]* watched, uint32_t watched_count, const Vec[char]* parts,
    uint32_t parts_count) noexcept nogil
