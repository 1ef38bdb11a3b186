"""Long polls for changes of keys: TENURE.POLL. Each member serves them from its own journal. Loop thread only.

The member reads each record of the journal once, however many clients poll. For each polled prefix, it records the last
version that touched the prefix. A poll whose prefixes are untouched skips to the newest version without reading the journal.
So writes to other keys cannot push the poll's position out of the journal. A prefix stays in the table for a while after its
last poll, which covers the gap between two polls, and a poll that was cancelled.

A poll is *parked* until one of its prefixes is touched or its time is up. Then the op side fences it like a read.
"""

from libc.stdint cimport int32_t

from tenure._redis.connections.state.types cimport Front, Op, OpChain

cdef enum:
    MAX_PREFIXES = 1024         # of one poll
    MAX_PREFIX_BYTES = 256
    MAX_POLL_MS = 60000

# Parks a poll. Returns False if the poll must be answered now instead.
cdef bint poll_park(Front* f, Op* op) noexcept nogil
# Reads the journal's new records, and moves the polls that have finished waiting into `ended`. `abandoned` says that a client
# has cancelled an op.
cdef void polls_step(Front* f, bint abandoned, OpChain* ended) noexcept nogil
# After the fence: completes the reply, and returns the op's code.
cdef int32_t poll_finish(Front* f, Op* op) noexcept nogil
cdef void polls_release(Front* f) noexcept nogil        # no poll may be parked
