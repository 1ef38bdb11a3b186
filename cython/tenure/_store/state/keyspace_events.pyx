"""Parses and stores the `notify-keyspace-events` setting, and emits keyspace events as message effects."""

from libc.stdint cimport uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memset, strchr, strcmp, strlen

from tenure._store.tree.compiled cimport (
    INTERNAL_DATABASE, Item, Reader, decode_bytes, decode_varint, keys_equal, literal_key, make_reader,
)

cdef const char* EVENT_LETTERS = b"KEg$lshzxetdmn"
cdef const char* ALL_CLASS_LETTERS = b"g$lshztxe"         # the classes of events that the setting's letter A stands for
cdef Key EVENT_FLAGS_KEY = literal_key(b"notices")


cdef uint32_t letters_to_flags(const char* letters) noexcept nogil:
    cdef uint32_t bits = 0
    while letters[0]:
        bits |= <uint32_t>1 << <uint32_t>(strchr(EVENT_LETTERS, letters[0]) - EVENT_LETTERS)
        letters += 1
    return bits


cdef bint parse_event_flags(Key letters, uint32_t* event_flags) noexcept nogil:
    cdef const char* found
    cdef uint32_t i
    event_flags[0] = 0
    for i in range(letters.size):
        if letters.bytes[i] == c"A":
            event_flags[0] |= letters_to_flags(ALL_CLASS_LETTERS)
            continue
        if letters.bytes[i] == 0:
            return False
        found = strchr(EVENT_LETTERS, letters.bytes[i])
        if found == NULL:
            return False
        event_flags[0] |= <uint32_t>1 << <uint32_t>(found - EVENT_LETTERS)
    return True


cdef Key event_flags_letters(const char* base, const Root* root) noexcept nogil:
    cdef const Item* item = key_find(base, root, INTERNAL_DATABASE, EVENT_FLAGS_KEY)
    cdef Key none
    none.bytes = b""
    none.size = 0
    if item == NULL:
        return none
    return value_bytes(base, item)


cdef uint32_t read_event_flags(const char* base, const Root* root) noexcept nogil:
    cdef uint32_t event_flags
    parse_event_flags(event_flags_letters(base, root), &event_flags)
    return event_flags if event_flags & (NOTIFY_BY_KEY | NOTIFY_BY_EVENT) else 0


cdef bint event_flags_set(Head* h, Key letters) noexcept nogil:
    if not put_string(h, INTERNAL_DATABASE, EVENT_FLAGS_KEY, 0, letters):
        return False
    h.event_flags = read_event_flags(h.versions.base, &h.versions.head)
    return True


cdef bint publish(Head* h, const char* kind, uint32_t database, Key name, Key text) noexcept nogil:
    cdef char prefix[32]
    snprintf(prefix, sizeof(prefix), b"__%s@%u__:", kind, database)
    return h.scratch.assign(prefix, strlen(prefix)) and h.scratch.append(name.bytes, name.size) and put_message(
        h, 0, Key(h.scratch.data, <uint32_t>h.scratch.size), text)


cdef bint put_event(Head* h, uint32_t event_class, const char* event, uint32_t database, Key key) noexcept nogil:
    if not h.event_flags & event_class or database == INTERNAL_DATABASE:
        return True
    cdef Key text = Key(event, <uint32_t>strlen(event))
    if h.event_flags & NOTIFY_BY_KEY and not publish(h, b"keyspace", database, key, text):
        return False
    return not h.event_flags & NOTIFY_BY_EVENT or publish(h, b"keyevent", database, text, key)


cdef struct KeyChange:
    # One decoded record of `Head.changed_keys`: a change to a key whose event is still to be emitted.
    uint64_t effect
    bint existed
    uint32_t database
    Key key


cdef bint put_key_events(Head* h, uint32_t event_class, const char* event, const KeyChange* first) noexcept nogil:
    """Emit the events for one key that a command changed. `first` is the command's first change to that key."""
    cdef const Item* item = key_find(h.versions.base, &h.versions.head, first.database, first.key)
    cdef bint expires = item != NULL and expiry_of(item) != NEVER and strcmp(event, b"set") == 0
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


cdef inline bint shares_event(const KeyChange* change, const KeyChange* previous) noexcept nogil:
    """Whether two consecutive changes share one event, because they change the same key.

    The exception is a string that is set twice: a key that MSET names twice gets two events.
    """
    return change.database == previous.database and keys_equal(change.key, previous.key) and not (
        change.effect == EFFECT_STRING and previous.effect == EFFECT_STRING)


cdef bint put_change_events(Head* h, uint32_t event_class, const char* event) noexcept nogil:
    cdef Reader r = make_reader(h.changed_keys.data, 0 if h.changed_keys.failed else h.changed_keys.size)
    cdef KeyChange change, previous
    cdef bint fits = True
    memset(&previous, 0, sizeof(previous))
    while fits and r.at < r.end:
        change.effect = decode_varint(&r)
        change.existed = decode_varint(&r) != 0
        change.database = <uint32_t>decode_varint(&r)
        change.key = decode_bytes(&r)
        if previous.effect == 0 or not shares_event(&change, &previous):
            fits = put_key_events(h, event_class, event, &change)
        previous = change
    h.changed_keys.clear()
    return fits
