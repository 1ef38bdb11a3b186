"""Encodes scores so that their bytes sort like numbers, and sorts, stores and replies with scored members."""

from libc.stdint cimport int64_t, uint32_t
from libc.string cimport memcpy, memset

from tenure._redis.compiled cimport record_write_result, reply_array, reply_bulk, reply_float, reply_integer
from tenure._store.state.compiled cimport TYPE_SORTED_SET, drop_key, put_element
from tenure._store.tree.compiled cimport byteswap64, key_compare

cdef extern from "<algorithm>" namespace "std" nogil:
    void sort(ScoredMember* begin, ScoredMember* end, bint (*before)(ScoredMember a, ScoredMember b) noexcept nogil) noexcept

cdef enum:
    SHORT_MEMBER_BYTES = 248

cdef uint64_t SIGN_BIT = <uint64_t>1 << 63


cdef uint64_t sortable_score(double score) noexcept nogil:
    cdef uint64_t bits
    score += 0.0                # turns negative zero into positive zero
    memcpy(&bits, &score, SCORE_BYTES)
    return ~bits if bits & SIGN_BIT else bits | SIGN_BIT


cdef void encode_sortable_score(uint64_t order, char* into) noexcept nogil:
    order = byteswap64(order)
    memcpy(into, &order, SCORE_BYTES)


cdef double score_of(const Element* element) noexcept nogil:
    cdef uint64_t bits
    cdef double score
    memcpy(&bits, element.key.bytes, SCORE_BYTES)
    bits = byteswap64(bits)
    bits = bits ^ SIGN_BIT if bits & SIGN_BIT else ~bits
    memcpy(&score, &bits, SCORE_BYTES)
    return score


cdef bint put_scored_member(Call* c, Key key, Key member, double score) noexcept nogil:
    cdef char short_one[SCORE_BYTES + SHORT_MEMBER_BYTES]
    cdef char order[SCORE_BYTES]
    cdef Vec[char] element
    cdef bint done
    if member.size > SHORT_MEMBER_BYTES:
        memset(&element, 0, sizeof(element))
    else:
        element.borrow(short_one, sizeof(short_one))
    encode_sortable_score(sortable_score(score), order)
    done = record_write_result(
        c, element.append(order, SCORE_BYTES) and element.append(member.bytes, member.size) and put_element(
            &c.store.head, c.database, key, TYPE_SORTED_SET, Key(element.data, <uint32_t>element.size), Key(b"", 0)))
    element.release()
    return done


cdef bint scored_member_less(ScoredMember a, ScoredMember b) noexcept nogil:
    return a.score < b.score or (a.score == b.score and key_compare(a.member, b.member) < 0)


cdef void sort_scored_members(Vec[ScoredMember]* found) noexcept nogil:
    sort(found.data, found.data + found.size, scored_member_less)


cdef bint copy_members(const Vec[ScoredMember]* found, Vec[char]* copies) noexcept nogil:
    cdef uint64_t bytes = 0, i
    for i in range(found.size):
        bytes += found.data[i].member.size
    if not copies.reserve(bytes + 1):
        return False
    for i in range(found.size):
        copies.put(found.data[i].member.bytes, found.data[i].member.size)
    return not copies.failed


cdef void store_scored_members(Call* c, Key key, const Vec[ScoredMember]* found) noexcept nogil:
    cdef Vec[char] copies
    cdef Key member
    cdef uint64_t i
    memset(&copies, 0, sizeof(copies))
    if (
        record_write_result(c, copy_members(found, &copies))
        and record_write_result(c, drop_key(&c.store.head, c.database, key))
    ):
        member.bytes = copies.data
        for i in range(found.size):
            member.size = found.data[i].member.size
            if not put_scored_member(c, key, member, found.data[i].score):
                break
            member.bytes += member.size
        reply_integer(c, <int64_t>found.size)
    copies.release()


cdef void reply_scored_header(Call* c, uint64_t count, bint scores) noexcept nogil:
    reply_array(c, count * 2 if scores and c.protocol != 3 else count)


cdef void reply_scored_member(Call* c, Key member, double score, bint scores) noexcept nogil:
    if scores and c.protocol == 3:
        reply_array(c, 2)
    reply_bulk(c, member)
    if scores:
        reply_float(c, score)
