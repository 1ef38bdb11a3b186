"""A consumer group's progress in a stream: how many entries it has read, and its lag.

These are known as long as no entry in between was deleted. Like Redis, it reports "unknown" instead of counting.
"""

from libc.stdint cimport int64_t

from tenure._redis.call cimport Call
from tenure._redis.encodings.stream_records cimport Group, Id, Stream

# -1: unknown.
cdef int64_t entries_up_to(const Stream* s, Id id) noexcept nogil
cdef void count_read(const Stream* s, Group* group, Id id) noexcept nogil       # the group gets the entry that comes next
cdef void reply_lag(Call* c, const Stream* s, const Group* group) noexcept nogil
