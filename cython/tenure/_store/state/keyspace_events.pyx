"""Parses and stores the `notify-keyspace-events` setting, and emits keyspace events as message effects."""

from libc.stdint cimport uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memset, strchr, strcmp, strlen

from tenure._store.tree.compiled cimport (
    OWN_DATABASE, Item, Reader, keys_equal, literal_key, reader_of, take_bytes, take_number,
)

cdef const char* LETTERS = b"KEg$lshzxetdmn"
cdef const char* ALL = b"g$lshztxe"                       # the classes of events that the setting's letter A stands for
cdef Key SETTING_KEY = literal_key(b"notices")


cdef uint32_t bits_of(const char* letters) noexcept nogil:
    cdef uint32_t bits = 0
    while letters[0]:
        bits |= <uint32_t>1 << <uint32_t>(strchr(LETTERS, letters[0]) - LETTERS)
        letters += 1
    return bits


cdef bint event_flags_read(Key letters, uint32_t* event_flags) noexcept nogil:
    cdef const char* found
    cdef uint32_t i
    event_flags[0] = 0
    for i in range(letters.size):
        if letters.bytes[i] == c"A":
            event_flags[0] |= bits_of(ALL)
            continue
        if letters.bytes[i] == 0:
            return False
        found = strchr(LETTERS, letters.bytes[i])
        if found == NULL:
            return False
        event_flags[0] |= <uint32_t>1 << <uint32_t>(found - LETTERS)
    return True


cdef Key event_flags_letters(const char* base, const Root* root) noexcept nogil:
    cdef const Item* item = key_find(base, root, OWN_DATABASE, SETTING_KEY)
    cdef Key none
    none.bytes = b""
    none.size = 0
    if item == NULL:
        return none
    return value_bytes(base, item)


cdef uint32_t event_flags_in(const char* base, const Root* root) noexcept nogil:
    cdef uint32_t event_flags
    event_flags_read(event_flags_letters(base, root), &event_flags)
    return event_flags if event_flags & (NOTIFY_BY_KEY | NOTIFY_BY_EVENT) else 0


cdef bint event_flags_set(Head* h, Key letters) noexcept nogil:
    if not put_string(h, OWN_DATABASE, SETTING_KEY, 0, letters):
        return False
    h.event_flags = event_flags_in(h.versions.base, &h.versions.head)
    return True


cdef bint publish(Head* h, const char* kind, uint32_t database, Key name, Key text) noexcept nogil:
    cdef char prefix[32]
    snprintf(prefix, sizeof(prefix), b"__%s@%u__:", kind, database)
    return h.packed.assign(prefix, strlen(prefix)) and h.packed.append(name.bytes, name.size) and put_message(
        h, 0, Key(h.packed.data, <uint32_t>h.packed.size), text)


cdef bint put_event(Head* h, uint32_t event_class, const char* event, uint32_t database, Key key) noexcept nogil:
    if not h.event_flags & event_class or database == OWN_DATABASE:
        return True
    cdef Key text = Key(event, <uint32_t>strlen(event))
    if h.event_flags & NOTIFY_BY_KEY and not publish(h, b"keyspace", database, key, text):
        return False
    return not h.event_flags & NOTIFY_BY_EVENT or publish(h, b"keyevent", database, text, key)


cdef struct KeyChange:
    # One decoded record of `Head.changed`: a change to a key whose event is still to be emitted.
    uint64_t effect
    bint existed
    uint32_t database
    Key key


cdef bint put_key_events(Head* h, uint32_t event_class, const char* event, const KeyChange* first) noexcept nogil:
    """Emit the events for one key that a command changed. `first` is the command's first change to that key."""
    cdef const Item* item = key_find(h.versions.base, &h.versions.head, first.database, first.key)
    cdef bint expires = item != NULL and end_of(item) != NEVER and strcmp(event, b"set") == 0
    # RESTORE deletes the key that it replaces, so a restored key always counts as new.
    cdef bint is_new = not first.existed or strcmp(event, b"restore") == 0
    if item == NULL:
        # A collection that lost its last element gets the command's event and `del`. A key deleted as a whole gets only
        # `del`.
        return (first.effect == EFFECT_DROP or put_event(h, event_class, event, first.database, first.key)) and put_event(
            h, NOTIFY_GENERIC, b"del", first.database, first.key)
    return (
        (not is_new or put_event(h, NOTIFY_NEW, b"new", first.database, first.key))
        and put_event(h, event_class, event, first.database, first.key)
        and (not expires or put_event(h, NOTIFY_GENERIC, b"expire", first.database, first.key)))


cdef inline bint continues(const KeyChange* change, const KeyChange* previous) noexcept nogil:
    """Whether two consecutive changes share one event, because they change the same key.

    The exception is a string that is set twice: a key that MSET names twice gets two events.
    """
    return change.database == previous.database and keys_equal(change.key, previous.key) and not (
        change.effect == EFFECT_STRING and previous.effect == EFFECT_STRING)


cdef bint put_change_events(Head* h, uint32_t event_class, const char* event) noexcept nogil:
    cdef Reader r = reader_of(h.changed.data, 0 if h.changed.failed else h.changed.size)
    cdef KeyChange change, previous
    cdef bint fits = True
    memset(&previous, 0, sizeof(previous))
    while fits and r.at < r.end:
        change.effect = take_number(&r)
        change.existed = take_number(&r) != 0
        change.database = <uint32_t>take_number(&r)
        change.key = take_bytes(&r)
        if previous.effect == 0 or not continues(&change, &previous):
            fits = put_key_events(h, event_class, event, &change)
        previous = change
    h.changed.clear()
    return fits
