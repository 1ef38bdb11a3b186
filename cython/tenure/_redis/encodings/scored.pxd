# The encoding of sorted-set elements, and the lists of scored members that commands build.
#
#     element    the score (8 bytes that order like numbers: the sign bit flipped, negative numbers inverted), member
#
# Negative zero is stored as zero, and a score is never NaN.

from libc.stdint cimport uint64_t

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport Call
from tenure._store.state.compiled cimport Element
from tenure._store.tree.compiled cimport Key

cdef enum:
    SCORE_BYTES = 8

cdef struct ScoredMember:
    Key member
    double score


cdef inline Key member_of(const Element* element) noexcept nogil:
    cdef Key member
    member.bytes = element.key.bytes + SCORE_BYTES
    member.size = element.key.size - SCORE_BYTES
    return member


cdef double score_of(const Element* element) noexcept nogil
# `sortable_score` returns an integer that sorts as the scores do. `encode_sortable_score` writes that integer as 8 bytes.
cdef uint64_t sortable_score(double score) noexcept nogil
cdef void encode_sortable_score(uint64_t order, char* into) noexcept nogil

# Puts a member into the sorted set at `key`. Returns False if the store is full.
cdef bint put_scored_member(Call* c, Key key, Key member, double score) noexcept nogil
# Sorts by score, then by member.
cdef void sort_scored_members(Vec[ScoredMember]* found) noexcept nogil
# Replaces the key with a sorted set of these members, which may point into its old value. An empty set deletes it.
# Replies with the count.
cdef void store_scored_members(Call* c, Key key, const Vec[ScoredMember]* found) noexcept nogil
# Reply with an array of members, and with their scores if `scores` is set. In RESP3, each pair is a nested array.
cdef void reply_scored_header(Call* c, uint64_t count, bint scores) noexcept nogil
cdef void reply_scored_member(Call* c, Key member, double score, bint scores) noexcept nogil
