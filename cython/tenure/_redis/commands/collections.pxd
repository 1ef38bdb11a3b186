"""Command implementations that several collection types share."""

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._redis.call cimport Call
from tenure._store.state.elements cimport Type

# Whether `count` empty elements would fit into one reply. If not, replies with an error.
cdef bint reply_can_hold(Call* c, uint64_t count) noexcept nogil
# HLEN, SCARD, ZCARD.
cdef void reply_elements_count(Call* c, Type type) noexcept nogil
# HDEL, SREM, ZREM: key element [element ...]
cdef void remove_elements(Call* c, Type type) noexcept nogil
# HRANDFIELD, ZRANDMEMBER: key [count [`with_values`]]. Replies with random elements, optionally with their values.
cdef void reply_random_elements(Call* c, Type type, const char* with_values) noexcept nogil
# Parses the arguments of LMPOP and ZMPOP: numkeys key [key ...] `one`|`other` [COUNT count]. Returns the position of `one` or
# `other`, which follows the last key. After replying with an error, returns 0.
cdef uint32_t take_multi_pop(Call* c, const char* one, const char* other, int64_t* count) noexcept nogil
