# Keyspace events: messages about a key, which the leader puts into the log along with the change itself.
#
# The setting `notify-keyspace-events` selects events by Redis's letters, and is stored in the group's own database. While the
# setting is empty, `Head.changed_keys` is not filled. `_redis/keyspace_events.pyx` names the events of Redis commands.
#
# `Head.changed_keys` lists the changed keys whose events have not been emitted yet.

from libc.stdint cimport uint32_t

from tenure._store.tree.compiled cimport Key, Root

cdef enum EventFlag:
    # One bit for each letter of `notify-keyspace-events`, in the order of LETTERS in keyspace_events.pyx.
    NOTIFY_BY_KEY = 1 << 0      # K: publish to a channel that is named after the key
    NOTIFY_BY_EVENT = 1 << 1    # E: publish to a channel that is named after the event
    NOTIFY_GENERIC = 1 << 2
    NOTIFY_STRING = 1 << 3
    NOTIFY_LIST = 1 << 4
    NOTIFY_SET = 1 << 5
    NOTIFY_HASH = 1 << 6
    NOTIFY_SORTED_SET = 1 << 7
    NOTIFY_EXPIRED = 1 << 8
    NOTIFY_EVICTED = 1 << 9
    NOTIFY_STREAM = 1 << 10
    NOTIFY_MODULE = 1 << 11     # accepted in the setting, but never emitted
    NOTIFY_MISS = 1 << 12
    NOTIFY_NEW = 1 << 13

# Parses the setting's letters into flags. Returns False if a letter is unknown.
cdef bint parse_event_flags(Key letters, uint32_t* event_flags) noexcept nogil
# Returns the `EventFlag` bits of a state's `notify-keyspace-events` setting, for `Head.event_flags`; 0 if no events are
# emitted.
cdef uint32_t read_event_flags(const char* base, const Root* root) noexcept nogil
cdef Key event_flags_letters(const char* base, const Root* root) noexcept nogil
cdef bint event_flags_set(Head* h, Key letters) noexcept nogil  # stores the setting as an effect; False if that fails
# Adds an event to the current atomic write, if the setting selects it. False if the effect fails (effects.pxd).
cdef bint put_event(Head* h, uint32_t event_class, const char* event, uint32_t database, Key key) noexcept nogil
# Adds `event` for each key in `Head.changed_keys`, with the events that Redis sends around it: `new`, `del`, and `expire` after
# `set`. Empties `Head.changed_keys`. False if an effect fails.
cdef bint put_change_events(Head* h, uint32_t event_class, const char* event) noexcept nogil
