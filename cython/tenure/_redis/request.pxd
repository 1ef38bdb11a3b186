"""Requests in Redis's language: commands on their way to the leader, and their outcome there.

    request        language u8 = 1, protocol u8, command
    transaction    language u8 = 1, protocol u8 + 0x80, then numbers (_store/tree/codec.pxd): how many watched keys, how many
    parts
                   watched    database, key, version: that of its last change; 0: there was none
                   part       0, a reply that is known already; or 1, command
    watch          language u8 = 1, 0x40, command, whose arguments are keys
    command        database, how many arguments, each with its size in front

The answer is the reply, as it goes to the client: of a transaction an array, or nil when a watched key has changed. That of a
watch is the keys as `watched`.
"""

from libc.stdint cimport int32_t, uint32_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._core.vec cimport Vec
from tenure._store.tree.node cimport Key

# Null without memory.
cdef Blob* request_new(int32_t protocol, uint32_t database, const Key* arguments, uint32_t count) noexcept nogil
# The same in two steps, for a caller that has its own memory. False: the request does not have `size` bytes.
cdef uint64_t request_size(uint32_t database, const Key* arguments, uint32_t count) noexcept nogil
cdef bint request_write(
    char* into, size_t size, int32_t protocol, uint32_t database, const Key* arguments, uint32_t count) noexcept nogil
cdef Blob* watch_new(uint32_t database, const Key* keys, uint32_t count) noexcept nogil

# The pieces of a transaction, by appending. False without memory.
cdef bint put_watched(Vec[char]* out, uint32_t database, Key key, uint64_t version) noexcept nogil
cdef bint put_reply_part(Vec[char]* out, const char* reply, size_t size) noexcept nogil
cdef bint put_command_part(Vec[char]* out, uint32_t database, const Key* arguments, uint32_t count) noexcept nogil
cdef Blob* transaction_new(
    int32_t protocol, const Vec[char]* watched, uint32_t watched_count, const Vec[char]* parts,
    uint32_t parts_count) noexcept nogil
