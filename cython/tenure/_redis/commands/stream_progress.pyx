"""A consumer group's progress in a stream: how many entries it has read, and its lag.

Both follow from the stream's counters, unless a deletion has left a gap. Like Redis, this file then reports "unknown"
instead of counting entries.
"""

from libc.stdint cimport int64_t

from tenure._redis.compiled cimport Call, reply_integer, reply_nil
from tenure._redis.encodings.compiled cimport (
    ConsumerGroup, Stream, StreamId, entries_count, entry_at_end, id_compare, id_is_zero, record_id,
)
from tenure._store.state.compiled cimport Element


cdef bint has_deletions_from(const Stream* s, StreamId id) noexcept nogil:
    """Whether the entry `id` or a later one may have been deleted from the middle."""
    cdef Element first
    return (
        not id_is_zero(s.head.max_deleted_id) and entry_at_end(s, False, &first)
        and id_compare(record_id(&first), s.head.max_deleted_id) <= 0 and id_compare(id, s.head.max_deleted_id) <= 0
    )


cdef int64_t entries_added_up_to(const Stream* s, StreamId id) noexcept nogil:
    """The number of entries ever added up to and including `id`, or -1 if it is unknown."""
    cdef int64_t added = <int64_t>s.head.entries_added, count = <int64_t>entries_count(s)
    cdef int order = id_compare(id, s.head.last_id)
    cdef Element first
    if added == 0:
        return 0
    if order == 0 or (count == 0 and order < 0):
        return added
    if order > 0 or not entry_at_end(s, False, &first):
        return -1
    if id_is_zero(s.head.max_deleted_id) or id_compare(s.head.max_deleted_id, record_id(&first)) < 0:
        order = id_compare(id, record_id(&first))
        if order <= 0:
            return added - count + (order == 0)
    return -1


cdef void advance_entries_read(const Stream* s, ConsumerGroup* group, StreamId id) noexcept nogil:
    """Update the group's entries-read counter when its next entry, `id`, is delivered."""
    if group.entries_read >= 0 and not has_deletions_from(s, id):
        group.entries_read += 1
    elif s.head.entries_added:
        group.entries_read = entries_added_up_to(s, id)


cdef void reply_lag(Call* c, const Stream* s, const ConsumerGroup* group) noexcept nogil:
    cdef int64_t read = group.entries_read
    if s.head.entries_added == 0:
        reply_integer(c, 0)
        return
    if read < 0 or has_deletions_from(s, group.last_delivered_id):
        read = entries_added_up_to(s, group.last_delivered_id)
    if read < 0:
        reply_nil(c)
    else:
        reply_integer(c, <int64_t>s.head.entries_added - read)
