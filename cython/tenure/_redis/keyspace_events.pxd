"""The keyspace events of Redis commands; see `_store/state/keyspace_events.pxd`.

Most commands need no code for this: after a command, each key that it changed gets the event of the command's name. A command
whose events depend on its arguments announces them itself. Where there is no room for an event, the call becomes `full`.
"""

from libc.stdint cimport uint32_t

from tenure._redis.call cimport Call
from tenure._store.tree.node cimport Key

# After a command: publishes its usual event for the changes that it has not announced.
cdef void announce_command(Call* c) noexcept nogil
# Publishes `event` for the changes since the last announcement.
cdef void announce_changes(Call* c, const char* event) noexcept nogil
# Publishes exactly this event, in place of any for the changes since the last announcement.
cdef void announce(Call* c, uint32_t event_class, const char* event, uint32_t database, Key key) noexcept nogil
