# Maintains the group's time (`_raft/group_time.pyx`) on one host. After startup, only the loop thread uses it.

from libc.stdint cimport int64_t

from tenure._host.state.compiled cimport Member
from tenure._storage.compiled cimport Directory

# Call before the host starts. Restores the group's time from the data directory, if an earlier process saved it
# since the machine last booted.
cdef void timekeeper_open(Member* m, const Directory* directory) noexcept nogil
# Call after each Raft message, to advance the state machine's clock to the group's time. A read that the leader has
# confirmed then sees a time no earlier than the leader's time at the confirmation. If the message has set the time back, this
# also queues the new offset for the disk, ahead of the message's entries.
cdef void timekeeper_catch_up(Member* m) noexcept nogil
# Call at every tick of the host.
cdef void timekeeper_tick(Member* m, int64_t now_ns) noexcept nogil
