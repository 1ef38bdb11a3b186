"""See `keyspace_events.pxd`."""

from libc.stdint cimport uint32_t
from libc.stdio cimport snprintf
from libc.string cimport memcpy, strchr, strlen

from tenure._store.effects cimport key_find, put_message, put_string
from tenure._store.elements cimport value_bytes
from tenure._store.node cimport OWN_DATABASE, Item

cdef const char* LETTERS = b"KEg$lshzxet"
cdef const char* ALL = b"g$lshztxe"                       # A
cdef const char* UNUSED = b"dmn"                        # modules, misses and new keys: accepted, and never told
cdef Key PLACE
PLACE.bytes = b"notices"
PLACE.size = 7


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
        if found != NULL:
            event_flags[0] |= <uint32_t>1 << <uint32_t>(found - LETTERS)
        elif strchr(UNUSED, letters.bytes[i]) == NULL:
            return False
    return True


cdef Key event_flags_letters(const char* base, const Root* root) noexcept nogil:
    cdef const Item* item = key_find(base, root, OWN_DATABASE, PLACE)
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
    if not put_string(h, OWN_DATABASE, PLACE, 0, letters):
        return False
    h.event_flags = event_flags_in(h.versions.base, &h.versions.head)
    return True


cdef bint put_event(Head* h, uint32_t notice, const char* event, uint32_t database, Key key) noexcept nogil:
    cdef Key channel, text
    cdef int size
    if not h.event_flags & notice:
        return True
    text.bytes = event
    text.size = <uint32_t>strlen(event)
    if not h.packed.reserve(key.size + text.size + 32):
        return False
    channel.bytes = h.packed.data
    if h.event_flags & NOTIFY_BY_KEY:
        size = snprintf(h.packed.data, 32, b"__keyspace@%u__:", database)
        memcpy(h.packed.data + size, key.bytes, key.size)
        channel.size = <uint32_t>size + key.size
        if not put_message(h, 0, channel, text):
            return False
    if h.event_flags & NOTIFY_BY_EVENT:
        size = snprintf(h.packed.data, 32, b"__keyevent@%u__:", database)
        memcpy(h.packed.data + size, event, text.size)
        channel.size = <uint32_t>size + text.size
        return put_message(h, 0, channel, key)
    return True
