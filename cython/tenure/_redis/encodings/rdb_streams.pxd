"""Streams in dumps: nodes of entries, each a listpack, then the head, groups, what is pending, and consumers.

    node       its first id, then a listpack: entries, deleted ones, fields that many entries have, these, 0
    entry      flags (1 deleted, 2 has the node's fields), ms and sequence less the node's, fields and values, its elements
"""

from tenure._redis.encodings.rdb cimport Reading, Value, Writing
from tenure._redis.encodings.stream_records cimport Stream

cdef void stream_write(Writing* w, const Stream* s) noexcept nogil
# With `applies`, stores it in a free key; otherwise only validates it. False: there is no room.
cdef bint stream_read(Reading* r, Stream* s, Value kind, bint applies) noexcept nogil
