"""Finds which effects concern watchers, and writes and reads the summaries of large atomic writes."""

from libc.stdint cimport uint8_t, uint32_t
from libc.string cimport memcpy, memset

from tenure._store.state.compiled cimport (
    ALL_DATABASES, EFFECT_ATOMIC_WRITE, EFFECT_COPY, EFFECT_DROP, EFFECT_EXPIRY, EFFECT_FLUSH, EFFECT_MOVE, EFFECT_SPLICE,
    EFFECT_STRING, EFFECT_SWAP, Change, decode_change,
)
from tenure._store.tree.compiled cimport Key, Reader, decode_bytes, key_compare
from tenure._store.views.prefix_filter cimport PrefixFilter, filter_matches

cdef enum:
    MAX_SUMMARY_KEY_BYTES = 127  # a summary truncates keys to at most this many bytes, so that a length fits in one byte
    # The number of slots in `SummaryWriter.recent_keys`. As a last resort, `write_summary` truncates keys to one byte.
    # Different one-byte keys never share a slot, so that summary has no duplicates and always fits into MAX_SUMMARY_BYTES.
    RECENT_SLOTS = 256

cdef struct SummaryWriter:
    char* buffer
    uint64_t size
    uint32_t max_key_bytes
    bint full
    Key recent_keys[RECENT_SLOTS]  # keys already written, by their hash, so that most duplicates are left out


cdef void summary_add_key(SummaryWriter* w, uint32_t database, Key key) noexcept nogil:
    cdef uint8_t slot = 0
    cdef uint32_t i
    key.size = min(key.size, w.max_key_bytes)
    for i in range(key.size):
        slot = <uint8_t>(slot * 31 + <uint8_t>key.bytes[i])
    if database != 0 or (w.recent_keys[slot].bytes != NULL and key_compare(w.recent_keys[slot], key) == 0):
        return
    w.recent_keys[slot] = key
    w.full = w.full or w.size + 1 + key.size > MAX_SUMMARY_BYTES
    if not w.full:
        w.buffer[w.size] = <char>key.size
        memcpy(w.buffer + w.size + 1, key.bytes, key.size)
        w.size += 1 + key.size


cdef inline bint is_watchable_change(const Change* c) noexcept nogil:
    if c.kind in (EFFECT_STRING, EFFECT_DROP, EFFECT_SPLICE, EFFECT_EXPIRY):
        return c.database == 0
    if c.kind in (EFFECT_MOVE, EFFECT_COPY, EFFECT_SWAP):
        return c.database == 0 or c.target_or_type == 0
    return c.kind == EFFECT_FLUSH and (c.number == 0 or c.number == ALL_DATABASES)


cdef bint effects_match(const char* at, const char* end, const PrefixFilter* f) noexcept nogil:
    """Whether these effects may concern a watcher of a prefix in `f`."""
    cdef Reader r = Reader(at, end, False)
    cdef Change c
    memset(&c, 0, sizeof(c))
    c.kind = EFFECT_ATOMIC_WRITE
    while r.at < r.end:
        decode_change(&r, &c)
        if r.failed:
            return True
        if not is_watchable_change(&c):
            continue
        if c.kind in (EFFECT_FLUSH, EFFECT_SWAP) or filter_matches(f, c.key.bytes, c.key.size):
            return True
        if c.kind in (EFFECT_MOVE, EFFECT_COPY) and filter_matches(f, c.second_key.bytes, c.second_key.size):
            return True
    return False


cdef bint summary_add_effects(SummaryWriter* w, Reader r) noexcept nogil:
    """Add the keys that the effects change. Returns False if the effects are corrupt or replace all of database 0."""
    cdef Change c
    memset(&c, 0, sizeof(c))
    c.kind = EFFECT_ATOMIC_WRITE
    while r.at < r.end and not w.full:
        decode_change(&r, &c)
        if r.failed or (c.kind in (EFFECT_FLUSH, EFFECT_SWAP) and is_watchable_change(&c)):
            return False
        if c.kind == EFFECT_MOVE or c.kind == EFFECT_COPY:
            summary_add_key(w, c.target_or_type, c.second_key)
        if c.kind in (EFFECT_MOVE, EFFECT_STRING, EFFECT_DROP, EFFECT_SPLICE, EFFECT_EXPIRY):
            summary_add_key(w, c.database, c.key)
    return True


cdef uint64_t atomic_write_bytes(const char* at, const char* end, bint* is_watched) noexcept nogil:
    cdef Reader r = Reader(at, end, False)
    cdef const char* last = at
    cdef Change c
    memset(&c, 0, sizeof(c))
    is_watched[0] = False
    while r.at < r.end:
        decode_change(&r, &c)
        if r.failed:
            return 0
        if c.kind == EFFECT_ATOMIC_WRITE and last != at:
            break
        is_watched[0] |= is_watchable_change(&c)
        last = r.at
    return <uint64_t>(last - at)


cdef uint64_t write_summary(const char* effects, uint64_t size, char* into) noexcept nogil:
    """Writes the summary of `effects`, at most MAX_SUMMARY_BYTES, and returns its size. Returns 0 if the effects replace all
    of database 0, or are corrupt.
    """
    cdef uint32_t length = MAX_SUMMARY_KEY_BYTES
    cdef SummaryWriter w
    while length:
        memset(&w, 0, sizeof(w))
        w.buffer, w.size, w.max_key_bytes = into, 2, length
        into[0], into[1] = <char>RECORD_SUMMARY, <char>length
        if not summary_add_effects(&w, Reader(effects, effects + size, False)):
            return 0
        if not w.full:
            return w.size
        length //= 2
    return 0


cdef bint summary_may_overlap(const char* summary, uint64_t size, Key first, Key end) noexcept nogil:
    """Whether a key with first <= key < end may have changed. If `end.bytes` is null, there is no upper bound."""
    cdef Reader r = Reader(summary + 2, summary + size, False)
    cdef uint32_t length = <uint8_t>summary[1]
    cdef Key key
    # Truncate the lower bound like the summary's keys: a truncated key stands for all keys that begin with it.
    first.size = min(first.size, length)
    while r.at < r.end:
        key = decode_bytes(&r)
        if r.failed or (key_compare(key, first) >= 0 and (end.bytes == NULL or key_compare(key, end) < 0)):
            return True
    return False
