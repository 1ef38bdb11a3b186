"""A consumer group's progress in a stream: how many entries it has read, and its lag.

Both follow from the stream's counters, unless a deletion has left a gap. Like Redis, this module then reports "unknown"
instead of counting entries.
"""

from libc.stdint cimport int64_t

from tenure._redis.call cimport Call
from tenure._redis.encodings.stream_records cimport Group, Id, Stream

# The number of entries ever added up to and including `id`, or -1 if it is unknown.
cdef int64_t entries_up_to(const Stream* s, Id id) noexcept nogil
cdef void count_read(const Stream* s, Group* group, Id id) noexcept nogil       # call when the group gets its next entry, `id`
cdef void reply_lag(Call* c, const Stream* s, const Group* group) noexcept nogil
