"""Numbers requests for deduplication. `request_numbers.pxd` explains the sessions."""

from libc.stdint cimport uint32_t, uint64_t

from tenure._store.compiled cimport dedup_write_header, lane_request_number

# Spreads the ids of this process's private sessions: session n has the id `incarnation` + n * SESSION_ID_STRIDE.
cdef uint64_t SESSION_ID_STRIDE = <uint64_t>0x9E3779B97F4A7C15


cdef bint numbers_assign(RequestNumbers* all, RequestNumber* one, bint may_block) noexcept nogil:
    """Gives a request its number. Returns False if out of memory."""
    if may_block:
        if all.free_private_sessions.size == 0:
            # so that `numbers_unassign` never allocates
            if not all.free_private_sessions.reserve(all.private_session_count + 1):
                return False
            all.private_session_count += 1
            all.free_private_sessions.push(all.private_session_count)
        all.free_private_sessions.size -= 1
        one.private_session = all.free_private_sessions.data[all.free_private_sessions.size]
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


cdef void numbers_unassign(RequestNumbers* all, RequestNumber* one) noexcept nogil:
    """Release the number of a finished request."""
    if one.private_session:
        all.free_private_sessions.push(one.private_session)
        return
    if one.older == NULL:
        all.oldest = one.newer
    else:
        one.older.newer = one.newer
    if one.newer == NULL:
        all.newest = one.older
    else:
        one.newer.older = one.older


cdef uint32_t numbers_write_header(
        const RequestNumbers* all, const RequestNumber* one, uint64_t incarnation, uint64_t lane, bint is_retry, char* into
) noexcept nogil:
    """Writes the request's deduplication header, of at most MAX_DEDUP_HEADER_BYTES, and returns its size. `incarnation`
    identifies this process. Requests with the same `lane` keep their order.
    """
    if one.private_session:
        return dedup_write_header(into, incarnation + one.private_session * SESSION_ID_STRIDE, one.value, one.value, is_retry)
    return dedup_write_header(
        into, ~incarnation, lane_request_number(one.value, lane), lane_request_number(all.oldest.value, 0), is_retry)


cdef void numbers_release(RequestNumbers* all) noexcept nogil:
    all.free_private_sessions.release()
