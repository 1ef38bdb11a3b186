# Long polls for changes of keys: TENURE.POLL. Each member serves them from its own journal. Loop thread only.
#
# The member reads each record of the journal once, however many clients poll. For each polled prefix, it records the last
# version that touched the prefix. A poll whose prefixes are untouched skips to the newest version without reading the journal.
# So writes to other keys cannot push the poll's position out of the journal. A prefix stays in the table for a while after its
# last poll, which covers the gap between two polls, and a poll that was cancelled.
#
# A poll is *parked* until one of its prefixes is touched or it times out. Then the op side fences it like a read.

cdef enum:
    MAX_PREFIXES = 1024         # per poll
    MAX_PREFIX_BYTES = 256
    MAX_POLL_TIMEOUT_MS = 60_000
