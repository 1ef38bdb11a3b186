"""Open addressing with linear probing; see `distinct_members.pxd`."""

from libc.stdint cimport UINT32_MAX, UINT64_MAX, int64_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from tenure._redis.compiled cimport random_below
from tenure._store.tree.compiled cimport keys_equal

cdef extern from "tenure/_store/tree/digest.hpp" namespace "tenure" nogil:
    uint64_t multiply_and_fold(uint64_t a, uint64_t b) noexcept

cdef enum:
    INITIAL_SLOTS = 64


cdef void distinct_init(DistinctMembers* d) noexcept nogil:
    memset(d, 0, sizeof(DistinctMembers))
    d.seed = random_below(UINT64_MAX)
    d.factor = random_below(UINT64_MAX) | 1


cdef inline uint32_t member_hash(const DistinctMembers* d, Key member) noexcept nogil:
    """Hash a member. Unlike the store's digest, this function has no collisions that hold for every seed."""
    cdef uint64_t state = multiply_and_fold(d.seed ^ member.size, d.factor), word
    cdef size_t at = 0
    while at + 8 <= member.size:
        memcpy(&word, member.bytes + at, 8)
        state = multiply_and_fold(state ^ word, d.factor)
        at += 8
    word = 0
    while at < member.size:
        word = word << 8 | <unsigned char>member.bytes[at]
        at += 1
    return <uint32_t>multiply_and_fold(multiply_and_fold(state ^ word, d.factor), d.factor)


cdef bint double_slots(DistinctMembers* d) noexcept nogil:
    cdef size_t count = max(<size_t>INITIAL_SLOTS, 2 * d.slots.size), i, at
    cdef Vec[uint64_t] grown
    memset(&grown, 0, sizeof(grown))
    if count > UINT32_MAX or grown.extend(count) == NULL:
        return False
    memset(grown.data, 0, count * sizeof(uint64_t))
    for i in range(d.slots.size):
        if d.slots.data[i]:
            at = (d.slots.data[i] >> 32) & (count - 1)
            while grown.data[at]:
                at = (at + 1) & (count - 1)
            grown.data[at] = d.slots.data[i]
    d.slots.release()
    d.slots = grown
    return True


cdef int64_t distinct_intern(DistinctMembers* d, Key member) noexcept nogil:
    """Returns the member's number. A new member is added with the next number. Returns -1 if out of memory."""
    cdef uint64_t hash = member_hash(d, member)
    cdef uint32_t number
    cdef size_t at
    if 2 * d.members.size >= d.slots.size and not double_slots(d):
        return -1
    at = hash & (d.slots.size - 1)
    while d.slots.data[at]:
        number = <uint32_t>d.slots.data[at] - 1
        if d.slots.data[at] >> 32 == hash and keys_equal(d.members.data[number], member):
            return number
        at = (at + 1) & (d.slots.size - 1)
    if not d.members.push(member):
        return -1
    d.slots.data[at] = hash << 32 | d.members.size
    return <int64_t>d.members.size - 1


cdef void distinct_release(DistinctMembers* d) noexcept nogil:
    d.members.release()
    d.slots.release()
