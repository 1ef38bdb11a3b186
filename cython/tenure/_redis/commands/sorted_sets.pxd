"""Sorted-set operations that other command modules use."""

from tenure._core.vec cimport Vec
from tenure._redis.call cimport Call
from tenure._redis.encodings.scored cimport Scored

cdef struct ZaddOptions:
    bint nx
    bint xx
    bint gt
    bint lt
    bint changes                # CH: also count the members whose score changed
    bint increments

# Performs ZADD on the sorted set that the first argument names, and replies.
cdef void add_all(Call* c, const ZaddOptions* how, const Vec[Scored]* members) noexcept nogil
