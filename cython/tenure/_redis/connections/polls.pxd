"""Long polls for changes of keys: TENURE.POLL. Each member serves them from its own journal. Loop thread only.

The member reads each record of the journal once, however many clients poll, and notes for each polled prefix the last
version that touched it. A poll whose prefixes are untouched skips to the newest version without the journal, so other
writes cannot compact its position. A prefix stays in the table for a while after its last poll. That covers the moments
between two polls, and a poll that was cancelled.

A poll is *parked* until one of its prefixes is touched or its time is up. Then the op side fences it like a read.
"""

from libc.stdint cimport int32_t

from tenure._redis.connections.types cimport Front, Op, OpChain

cdef enum:
    MAX_PREFIXES = 1024         # of one poll
    MAX_PREFIX_BYTES = 256
    MAX_POLL_MS = 60000

# False: the poll has nothing to wait for.
cdef bint poll_park(Front* f, Op* op) noexcept nogil
# Follows the journal, and moves the polls that wait no longer into `ended`. `abandoned`: a client has cancelled something.
cdef void polls_step(Front* f, bint abandoned, OpChain* ended) noexcept nogil
# After the fence: completes the reply, and returns the op's code.
cdef int32_t poll_finish(Front* f, Op* op) noexcept nogil
cdef void polls_release(Front* f) noexcept nogil        # none is parked any more
