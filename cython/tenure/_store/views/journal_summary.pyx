"""Finds which effects concern watchers, and writes and reads the summaries of large atomic writes."""

from libc.stdint cimport uint8_t, uint32_t
from libc.string cimport memcpy, memset

from tenure._store.state.compiled cimport (
    ALL_DATABASES, EFFECT_ATOMIC_WRITE, EFFECT_COPY, EFFECT_DROP, EFFECT_END, EFFECT_FLUSH, EFFECT_MOVE, EFFECT_SPLICE,
    EFFECT_STRING, EFFECT_SWAP, Change, take_change,
)
from tenure._store.tree.compiled cimport Key, Reader, key_compare, take_bytes
from tenure._store.views.prefix_filter cimport PrefixFilter, filter_matches

cdef enum:
    LONGEST = 127               # a summary truncates keys to at most this many bytes, so that a length fits in one byte
    # The number of slots in `Writer.recent`. As a last resort, `summarise` truncates keys to one byte. Different
    # one-byte keys never share a slot, so that summary has no duplicates and always fits into SUMMARY_BYTES.
    RECENT = 256

cdef struct Writer:
    char* into
    uint64_t size
    uint32_t length
    bint full
    Key recent[RECENT]          # keys already written, by their hash, so that most duplicates are left out


cdef void add(Writer* w, uint32_t database, Key key) noexcept nogil:
    cdef uint8_t slot = 0
    cdef uint32_t i
    key.size = min(key.size, w.length)
    for i in range(key.size):
        slot = <uint8_t>(slot * 31 + <uint8_t>key.bytes[i])
    if database != 0 or (w.recent[slot].bytes != NULL and key_compare(w.recent[slot], key) == 0):
        return
    w.recent[slot] = key
    w.full = w.full or w.size + 1 + key.size > SUMMARY_BYTES
    if not w.full:
        w.into[w.size] = <char>key.size
        memcpy(w.into + w.size + 1, key.bytes, key.size)
        w.size += 1 + key.size


cdef inline bint concerns_watchers(const Change* c) noexcept nogil:
    if c.kind in (EFFECT_STRING, EFFECT_DROP, EFFECT_SPLICE, EFFECT_END):
        return c.database == 0
    if c.kind in (EFFECT_MOVE, EFFECT_COPY, EFFECT_SWAP):
        return c.database == 0 or c.other == 0
    return c.kind == EFFECT_FLUSH and (c.number == 0 or c.number == ALL_DATABASES)


cdef bint effects_match(const char* at, const char* end, const PrefixFilter* f) noexcept nogil:
    """Whether these effects may concern a watcher of a prefix in `f`."""
    cdef Reader r = Reader(at, end, False)
    cdef Change c
    memset(&c, 0, sizeof(c))
    c.kind = EFFECT_ATOMIC_WRITE
    while r.at < r.end:
        take_change(&r, &c)
        if r.bad:
            return True
        if not concerns_watchers(&c):
            continue
        if c.kind in (EFFECT_FLUSH, EFFECT_SWAP) or filter_matches(f, c.key.bytes, c.key.size):
            return True
        if c.kind in (EFFECT_MOVE, EFFECT_COPY) and filter_matches(f, c.second.bytes, c.second.size):
            return True
    return False


cdef bint add_all(Writer* w, Reader r) noexcept nogil:
    """Add the keys that the effects change. Returns False if the effects are corrupt or replace all of database 0."""
    cdef Change c
    memset(&c, 0, sizeof(c))
    c.kind = EFFECT_ATOMIC_WRITE
    while r.at < r.end and not w.full:
        take_change(&r, &c)
        if r.bad or (c.kind in (EFFECT_FLUSH, EFFECT_SWAP) and concerns_watchers(&c)):
            return False
        if c.kind == EFFECT_MOVE or c.kind == EFFECT_COPY:
            add(w, c.other, c.second)
        if c.kind in (EFFECT_MOVE, EFFECT_STRING, EFFECT_DROP, EFFECT_SPLICE, EFFECT_END):
            add(w, c.database, c.key)
    return True


cdef uint64_t atomic_write_bytes(const char* at, const char* end, bint* is_watched) noexcept nogil:
    cdef Reader r = Reader(at, end, False)
    cdef const char* last = at
    cdef Change c
    memset(&c, 0, sizeof(c))
    is_watched[0] = False
    while r.at < r.end:
        take_change(&r, &c)
        if r.bad:
            return 0
        if c.kind == EFFECT_ATOMIC_WRITE and last != at:
            break
        is_watched[0] |= concerns_watchers(&c)
        last = r.at
    return <uint64_t>(last - at)


cdef uint64_t summarise(const char* effects, uint64_t size, char* into) noexcept nogil:
    """Writes the summary of `effects`, at most SUMMARY_BYTES, and returns its size. Returns 0 if the effects replace all
    of database 0, or are corrupt.
    """
    cdef uint32_t length = LONGEST
    cdef Writer w
    while length:
        memset(&w, 0, sizeof(w))
        w.into, w.size, w.length = into, 2, length
        into[0], into[1] = <char>SUMMARY, <char>length
        if not add_all(&w, Reader(effects, effects + size, False)):
            return 0
        if not w.full:
            return w.size
        length //= 2
    return 0


cdef bint summary_touches(const char* summary, uint64_t size, Key first, Key end) noexcept nogil:
    """Whether a key with first <= key < end may have changed. If `end.bytes` is null, there is no upper bound."""
    cdef Reader r = Reader(summary + 2, summary + size, False)
    cdef uint32_t length = <uint8_t>summary[1]
    cdef Key key
    # Truncate the lower bound like the summary's keys: a truncated key stands for all keys that begin with it.
    first.size = min(first.size, length)
    while r.at < r.end:
        key = take_bytes(&r)
        if r.bad or (key_compare(key, first) >= 0 and (end.bytes == NULL or key_compare(key, end) < 0)):
            return True
    return False
