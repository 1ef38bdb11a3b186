"""Keyspace notifications: messages that a key has changed, put into the log by the leader beside the change itself.

Which ones is a setting of the group, in its own database: Redis's letters (`notify-keyspace-events`). Nothing is noted while it
is empty. Names of events are Redis's and come from `_redis/keyspace_events.pyx`, but for `expired`.
"""

from libc.stdint cimport uint32_t

from tenure._store.effects cimport Head
from tenure._store.node cimport Key, Root

cdef enum EventFlag:
    # Bits, in the order of LETTERS.
    NOTIFY_BY_KEY = 1 << 0      # K: to a channel of the key's name
    NOTIFY_BY_EVENT = 1 << 1    # E: ... of the event's
    NOTIFY_GENERIC = 1 << 2
    NOTIFY_STRING = 1 << 3
    NOTIFY_LIST = 1 << 4
    NOTIFY_SET = 1 << 5
    NOTIFY_HASH = 1 << 6
    NOTIFY_SORTED_SET = 1 << 7
    NOTIFY_EXPIRED = 1 << 8
    NOTIFY_EVICTED = 1 << 9     # nothing is
    NOTIFY_STREAM = 1 << 10

# What letters mean. False: one of them means nothing.
cdef bint event_flags_read(Key letters, uint32_t* event_flags) noexcept nogil
# As a state has them, for `Head.event_flags`; 0: none.
cdef uint32_t event_flags_in(const char* base, const Root* root) noexcept nogil
cdef Key event_flags_letters(const char* base, const Root* root) noexcept nogil
cdef bint event_flags_set(Head* h, Key letters) noexcept nogil         # as an effect; False: there is no room
# As a part of the unit at hand, if it is wanted. False: there is no room.
cdef bint put_event(Head* h, uint32_t notice, const char* event, uint32_t database, Key key) noexcept nogil
