"""Numbers requests for deduplication. `request_numbers.pxd` explains the sessions."""

from libc.stdint cimport uint32_t, uint64_t

from tenure._store.compiled cimport dedup_head, number_in_lane

# Spreads the ids of this process's private sessions: seat n has the id `incarnation` + n * SPREAD.
cdef uint64_t SPREAD = <uint64_t>0x9E3779B97F4A7C15


cdef bint numbers_assign(RequestNumbers* all, RequestNumber* one, bint may_block) noexcept nogil:
    """Gives a request its number. Returns False if out of memory."""
    if may_block:
        if all.free_seats.size == 0:
            if not all.free_seats.reserve(all.seats + 1):   # so that `numbers_end` never allocates
                return False
            all.seats += 1
            all.free_seats.push(all.seats)
        all.free_seats.size -= 1
        one.seat = all.free_seats.data[all.free_seats.size]
    else:
        one.older = all.newest
        if one.older == NULL:
            all.oldest = one
        else:
            one.older.newer = one
        all.newest = one
    all.last_value += 1
    one.value = all.last_value
    return True


cdef void numbers_end(RequestNumbers* all, RequestNumber* one) noexcept nogil:
    """Release the number of a finished request."""
    if one.seat:
        all.free_seats.push(one.seat)
        return
    if one.older == NULL:
        all.oldest = one.newer
    else:
        one.older.newer = one.newer
    if one.newer == NULL:
        all.newest = one.older
    else:
        one.newer.older = one.older


cdef uint32_t numbers_write_head(
        const RequestNumbers* all, const RequestNumber* one, uint64_t incarnation, uint64_t lane, bint is_repetition, char* into
) noexcept nogil:
    """Writes the request's deduplication header, of at most MAX_HEAD_BYTES, and returns its size. `incarnation`
    identifies this process. Requests with the same `lane` keep their order.
    """
    if one.seat:
        return dedup_head(into, incarnation + one.seat * SPREAD, one.value, one.value, is_repetition)
    return dedup_head(into, ~incarnation, number_in_lane(one.value, lane), number_in_lane(all.oldest.value, 0), is_repetition)


cdef void numbers_release(RequestNumbers* all) noexcept nogil:
    all.free_seats.release()
