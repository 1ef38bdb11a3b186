"""A consumer group's progress in a stream: how many entries it has read, and its lag.

Both follow from the stream's counters, unless a deletion has left a gap. Like Redis, this file then reports "unknown"
instead of counting entries.
"""

from libc.stdint cimport int64_t

from tenure._redis.compiled cimport Call, reply_integer, reply_nil
from tenure._redis.encodings.compiled cimport Group, Id, Stream, entries_count, entry_at_end, id_compare, id_in, id_is_zero
from tenure._store.state.compiled cimport Element


cdef bint deleted_behind(const Stream* s, Id id) noexcept nogil:
    """Whether the entry `id` or a later one may have been deleted from the middle."""
    cdef Element first
    return (
        not id_is_zero(s.head.deleted) and entry_at_end(s, False, &first)
        and id_compare(id_in(&first), s.head.deleted) <= 0 and id_compare(id, s.head.deleted) <= 0
    )


cdef int64_t entries_up_to(const Stream* s, Id id) noexcept nogil:
    """The number of entries ever added up to and including `id`, or -1 if it is unknown."""
    cdef int64_t added = <int64_t>s.head.added, count = <int64_t>entries_count(s)
    cdef int order = id_compare(id, s.head.last)
    cdef Element first
    if added == 0:
        return 0
    if order == 0 or (count == 0 and order < 0):
        return added
    if order > 0 or not entry_at_end(s, False, &first):
        return -1
    if id_is_zero(s.head.deleted) or id_compare(s.head.deleted, id_in(&first)) < 0:
        order = id_compare(id, id_in(&first))
        if order <= 0:
            return added - count + (order == 0)
    return -1


cdef void count_read(const Stream* s, Group* group, Id id) noexcept nogil:
    """Update the group's entries-read counter when its next entry, `id`, is delivered."""
    if group.read >= 0 and not deleted_behind(s, id):
        group.read += 1
    elif s.head.added:
        group.read = entries_up_to(s, id)


cdef void reply_lag(Call* c, const Stream* s, const Group* group) noexcept nogil:
    cdef int64_t read = group.read
    if s.head.added == 0:
        reply_integer(c, 0)
        return
    if read < 0 or deleted_behind(s, group.last):
        read = entries_up_to(s, group.last)
    if read < 0:
        reply_nil(c)
    else:
        reply_integer(c, <int64_t>s.head.added - read)
