"""The encoding of sorted-set elements, and the lists of scored members that commands build.

    element    the score (8 bytes that order like numbers: the sign bit flipped, negative numbers inverted), member

There is one zero and no NaN.
"""

from libc.stdint cimport uint64_t

from tenure._core.vec cimport Vec
from tenure._redis.call cimport Call
from tenure._store.state.elements cimport Element
from tenure._store.tree.node cimport Item, Key

cdef enum:
    SCORE_BYTES = 8

cdef struct Scored:
    Key member
    double score


cdef inline Key member_of(const Element* element) noexcept nogil:
    cdef Key member
    member.bytes = element.key.bytes + SCORE_BYTES
    member.size = element.key.size - SCORE_BYTES
    return member


cdef double score_of(const Element* element) noexcept nogil
# A number that orders as scores do; `into`: the 8 bytes of one.
cdef uint64_t score_order(double score) noexcept nogil
cdef void encode_order(uint64_t order, char* into) noexcept nogil

# Puts a member into the sorted set of a key. False: there is no room.
cdef bint put_scored(Call* c, Key key, Key member, double score) noexcept nogil
# By score, then member.
cdef void sort_scored(Vec[Scored]* found) noexcept nogil
# Replaces the key with a sorted set of these members, which may point into its old value. An empty set deletes it.
# Replies with the count.
cdef void store_scored(Call* c, Key key, const Vec[Scored]* found) noexcept nogil
# Members in an array, with their scores if asked for: in RESP3 each pair is an array of its own.
cdef void reply_scored_header(Call* c, uint64_t count, bint scores) noexcept nogil
cdef void reply_scored(Call* c, Key member, double score, bint scores) noexcept nogil
