"""Streams: adding, reading, trimming and deleting entries. Consumer groups are in `stream_groups.pyx`, XREAD in
`stream_reading.pyx`.
"""

from libc.stdint cimport INT64_MAX, UINT64_MAX, int64_t, uint32_t, uint64_t
from libc.string cimport memset

from tenure._redis.compiled cimport (
    FLAG_FAST, FLAG_GROWS, FLAG_MANY, FLAG_READ, FLAG_SHORT_REPLY, FLAG_WRITE, GROUP_STREAM, Call, announce_changes,
    date_of_time, declare, is_word, reply_array, reply_error, reply_integer, reply_nil, reply_nil_array, reply_ok, reply_syntax,
    reply_wrong_arity, take_integer,
)
from tenure._redis.encodings.compiled cimport (
    ENTRY_RECORD, Id, RecordKey, Stream, entries_between, entries_count, entry_at_end, entry_key, entry_put, head_put,
    id_compare, id_in, id_is_zero, id_of, id_step, kind_key, parse_id, record_at, record_drop, record_find, records_below,
    records_drop, reply_entry, reply_id, stream_open, take_bound, take_id,
)
from tenure._store.state.compiled cimport Element, Walk, walk_back, walk_next, walk_select
from tenure._store.tree.compiled cimport Key

cdef enum:
    TRIMMED_AT_ONCE = 10_000    # the default LIMIT of a trim with `~`


# ------------------------------------------------------------------------------------------------------------ trimming

cdef enum TrimBy:
    BY_NOTHING, BY_LENGTH, BY_ID

cdef struct Trim:
    TrimBy by
    bint roughly                # `~`: approximate trimming
    bint limited
    int64_t limit
    int64_t length              # MAXLEN: the number of entries to keep
    Id first                    # MINID: the lowest id to keep


cdef bint take_trim(Call* c, uint32_t* at, Trim* trim) noexcept nogil:
    """Parse MAXLEN or MINID at `at`, and leave `at` on the option's last argument."""
    cdef bint by_length = is_word(c.arguments[at[0]], b"maxlen")
    cdef Key next = c.arguments[at[0] + 1]
    if trim.by != BY_NOTHING:
        reply_error(c, b"ERR syntax error, MAXLEN and MINID options at the same time are not compatible")
        return False
    at[0] += 1
    trim.roughly = False
    if at[0] + 1 < c.count and next.size == 1 and (next.bytes[0] == c"~" or next.bytes[0] == c"="):
        trim.roughly = next.bytes[0] == c"~"
        at[0] += 1
    trim.by = BY_LENGTH if by_length else BY_ID
    if not by_length:
        return take_id(c, c.arguments[at[0]], &trim.first)
    if not take_integer(c, c.arguments[at[0]], &trim.length):
        return False
    if trim.length < 0:
        reply_error(c, b"ERR The MAXLEN argument must be >= 0.")
        return False
    return True


cdef bint take_trim_limit(Call* c, Key argument, Trim* trim) noexcept nogil:
    trim.limited = True
    if not take_integer(c, argument, &trim.limit):
        return False
    if trim.limit < 0:
        reply_error(c, b"ERR The LIMIT argument must be >= 0.")
        return False
    return True


cdef bint trim_fits(Call* c, Trim* trim) noexcept nogil:
    if trim.limit and trim.by == BY_NOTHING:
        reply_error(c, b"ERR syntax error, LIMIT cannot be used without specifying a trimming strategy")
        return False
    if trim.limited and not trim.roughly:
        reply_error(c, b"ERR syntax error, LIMIT cannot be used without the special ~ option")
        return False
    if trim.roughly and not trim.limited:
        trim.limit = TRIMMED_AT_ONCE
    return True


cdef int64_t trimmed(Stream* s, const Trim* trim) noexcept nogil:
    """Trim the stream, and return the number of removed entries. `~` trims exactly too, up to its LIMIT."""
    cdef int64_t excess = 0
    cdef RecordKey entries = kind_key(ENTRY_RECORD)
    cdef Id last = trim.first
    if trim.by == BY_LENGTH:
        excess = <int64_t>entries_count(s) - trim.length
    elif trim.by == BY_ID and id_step(&last, True):
        excess = <int64_t>entries_between(s, id_of(0, 0), last)
    if trim.limit:
        excess = min(excess, trim.limit)
    return excess if excess > 0 and records_drop(s, &entries, <uint64_t>excess) else 0


cdef void xtrim(Call* c) noexcept nogil:
    cdef uint32_t i = 2
    cdef Trim trim
    cdef Stream s
    memset(&trim, 0, sizeof(trim))
    while i < c.count:
        if (is_word(c.arguments[i], b"maxlen") or is_word(c.arguments[i], b"minid")) and i + 1 < c.count:
            if not take_trim(c, &i, &trim):
                return
        elif is_word(c.arguments[i], b"limit") and i + 1 < c.count:
            i += 1
            if not take_trim_limit(c, c.arguments[i], &trim):
                return
        else:
            reply_syntax(c)
            return
        i += 1
    if trim.by == BY_NOTHING and not trim.limit:
        reply_error(c, b"ERR syntax error, XTRIM must be called with a trimming strategy")
    elif trim_fits(c, &trim) and stream_open(&s, c, c.arguments[1]):
        reply_integer(c, trimmed(&s, &trim))


# -------------------------------------------------------------------------------------------------------------- adding

cdef struct XaddOptions:
    Trim trim
    bint only_there             # NOMKSTREAM
    bint chosen                 # the id is not `*`: the client gave at least its milliseconds
    bint any_sequence           # the id has the form ms-*
    Id id


cdef bint take_new_id(Call* c, Key text, XaddOptions* a) noexcept nogil:
    a.chosen = not (text.size == 1 and text.bytes[0] == c"*")
    if not a.chosen:
        return True
    a.any_sequence = text.size > 2 and text.bytes[text.size - 2] == c"-" and text.bytes[text.size - 1] == c"*"
    text.size -= 2 if a.any_sequence else 0
    return take_id(c, text, &a.id)


cdef uint32_t take_xadd_options(Call* c, XaddOptions* a) noexcept nogil:
    """Parse XADD's options and id, and return the position of the id. Returns 0 after replying with an error."""
    cdef uint32_t i = 2
    cdef Key word
    memset(a, 0, sizeof(XaddOptions))
    while i < c.count:
        word = c.arguments[i]
        if (is_word(word, b"maxlen") or is_word(word, b"minid")) and i + 1 < c.count:
            if not take_trim(c, &i, &a.trim):
                return 0
        elif is_word(word, b"limit") and i + 1 < c.count:
            i += 1
            if not take_trim_limit(c, c.arguments[i], &a.trim):
                return 0
        elif is_word(word, b"nomkstream"):
            a.only_there = True
        else:
            if not take_new_id(c, word, a):
                return 0
            break
        i += 1
    return i if trim_fits(c, &a.trim) else 0


cdef bint choose_id(const Stream* s, const XaddOptions* a, Id* id) noexcept nogil:
    """Compute the new entry's id. Returns False if it would not be greater than the stream's last id."""
    id[0] = a.id
    if not a.chosen:
        id[0] = id_of(<uint64_t>date_of_time(s.call, s.call.now_ms), 0)
        if id_compare(id[0], s.head.last) > 0:
            return True
        id[0] = s.head.last
        return id_step(id, False)
    if a.any_sequence and id.ms == s.head.last.ms:
        if s.head.last.sequence == UINT64_MAX:
            return False
        id.sequence = s.head.last.sequence + 1
    return id_compare(id[0], s.head.last) > 0


cdef void xadd(Call* c) noexcept nogil:
    cdef XaddOptions a
    cdef uint32_t at = take_xadd_options(c, &a)
    cdef Stream s
    cdef Id id
    if at == 0:
        return
    if c.count < at + 3 or (c.count - at) % 2 == 0:
        reply_wrong_arity(c)
        return
    if a.chosen and not a.any_sequence and id_is_zero(a.id):
        reply_error(c, b"ERR The ID specified in XADD must be greater than 0-0")
        return
    if not stream_open(&s, c, c.arguments[1]):
        return
    if s.item == NULL and a.only_there:
        reply_nil(c)
        return
    if s.head.last.ms == UINT64_MAX and s.head.last.sequence == UINT64_MAX:
        reply_error(c, b"ERR The stream has exhausted the last possible ID, unable to add more items")
        return
    if not choose_id(&s, &a, &id):
        reply_error(c, b"ERR The ID specified in XADD is equal or smaller than the target stream top item")
        return
    s.head.last = id
    s.head.added += 1
    if head_put(&s) and entry_put(&s, id, c.arguments + at + 1, c.count - at - 1):
        announce_changes(c, b"xadd")
        trimmed(&s, &a.trim)
        announce_changes(c, b"xtrim")
        reply_id(c, id)


# ------------------------------------------------------------------------------------------------------------- reading

cdef void xlen(Call* c) noexcept nogil:
    cdef Stream s
    if stream_open(&s, c, c.arguments[1]):
        reply_integer(c, <int64_t>entries_count(&s))


cdef void reply_stream_range(Call* c, bint backward) noexcept nogil:
    cdef RecordKey prefix = kind_key(ENTRY_RECORD), key
    cdef int64_t limit = INT64_MAX
    cdef uint64_t count, before
    cdef Element element
    cdef Id first, last
    cdef Stream s
    cdef uint32_t i
    cdef Walk w
    if backward:
        if not take_bound(c, c.arguments[3], True, &first) or not take_bound(c, c.arguments[2], False, &last):
            return
    elif not take_bound(c, c.arguments[2], True, &first) or not take_bound(c, c.arguments[3], False, &last):
        return
    for i in range(4, c.count, 2):
        if not is_word(c.arguments[i], b"count") or i + 1 == c.count:
            reply_syntax(c)
            return
        if not take_integer(c, c.arguments[i + 1], &limit):
            return
    if not stream_open(&s, c, c.arguments[1]):
        return
    if s.item != NULL and limit <= 0:
        reply_nil_array(c)
        return
    count = min(entries_between(&s, first, last), <uint64_t>limit) if s.item != NULL else 0
    reply_array(c, count)
    if count:
        key = entry_key(last if backward else first)
        before = records_below(&s, &key)
        if backward and not record_find(&s, &key, &element):
            before -= 1
        walk_select(&w, c.base, s.item, before)
    while count and record_at(&w, &prefix, &element):
        reply_entry(c, &element)
        if backward:
            walk_back(&w)
        else:
            walk_next(&w)
        count -= 1


cdef void xrange_(Call* c) noexcept nogil:
    reply_stream_range(c, False)


cdef void xrevrange(Call* c) noexcept nogil:
    reply_stream_range(c, True)


# ----------------------------------------------------------------------------------------------------- single entries

cdef void xdel(Call* c) noexcept nogil:
    cdef int64_t gone = 0
    cdef Element element
    cdef RecordKey key
    cdef uint32_t i
    cdef Stream s
    cdef Id id
    if not stream_open(&s, c, c.arguments[1]):
        return
    if s.item == NULL:
        reply_integer(c, 0)
        return
    for i in range(2, c.count):
        if not take_id(c, c.arguments[i], &id):
            return
    for i in range(2, c.count):
        parse_id(c.arguments[i], 0, &id)
        key = entry_key(id)
        if record_find(&s, &key, &element):
            if not record_drop(&s, &key):
                return
            gone += 1
            if id_compare(id, s.head.deleted) > 0:
                s.head.deleted = id
    if gone == 0 or head_put(&s):
        reply_integer(c, gone)


cdef struct XsetidOptions:
    Id last
    Id deleted
    int64_t added               # negative to leave it unchanged


cdef bint take_xsetid_options(Call* c, XsetidOptions* to) noexcept nogil:
    cdef uint32_t i = 3
    memset(to, 0, sizeof(XsetidOptions))
    to.added = -1
    if not take_id(c, c.arguments[2], &to.last):
        return False
    while i < c.count:
        if is_word(c.arguments[i], b"entriesadded") and i + 1 < c.count:
            if not take_integer(c, c.arguments[i + 1], &to.added):
                return False
            if to.added < 0:
                reply_error(c, b"ERR entries_added must be positive")
                return False
        elif is_word(c.arguments[i], b"maxdeletedid") and i + 1 < c.count:
            if not take_id(c, c.arguments[i + 1], &to.deleted):
                return False
            if id_compare(to.last, to.deleted) < 0:
                reply_error(c, b"ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id")
                return False
        else:
            reply_syntax(c)
            return False
        i += 2
    return True


cdef void xsetid(Call* c) noexcept nogil:
    cdef Element element
    cdef XsetidOptions to
    cdef Stream s
    if not take_xsetid_options(c, &to) or not stream_open(&s, c, c.arguments[1]):
        return
    if s.item == NULL:
        reply_error(c, b"ERR no such key")
    elif entry_at_end(&s, True, &element) and id_compare(to.last, id_in(&element)) < 0:
        reply_error(c, b"ERR The ID specified in XSETID is smaller than the target stream top item")
    elif to.added >= 0 and <uint64_t>to.added < entries_count(&s):
        reply_error(c, b"ERR The entries_added specified in XSETID is smaller than the target stream length")
    elif id_compare(to.last, s.head.deleted) < 0:
        reply_error(c, b"ERR The ID specified in XSETID is smaller than current max_deleted_entry_id")
    else:
        s.head.last = to.last
        if to.added >= 0:
            s.head.added = <uint64_t>to.added
        if not id_is_zero(to.deleted):
            s.head.deleted = to.deleted
        if head_put(&s):
            reply_ok(c)


declare(b"xadd", xadd, -5, FLAG_WRITE | FLAG_GROWS | FLAG_FAST | FLAG_MANY | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_STREAM, b"5.0.0",
        b"Adds an entry.")
declare(b"xdel", xdel, -3, FLAG_WRITE | FLAG_FAST | FLAG_MANY | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_STREAM, b"5.0.0",
        b"Deletes entries.")
declare(b"xlen", xlen, 2, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_STREAM, b"5.0.0", b"Counts the entries.")
declare(b"xrange", xrange_, -4, FLAG_READ, 1, 1, 1, GROUP_STREAM, b"5.0.0", b"Returns a range of entries.")
declare(b"xrevrange", xrevrange, -4, FLAG_READ, 1, 1, 1, GROUP_STREAM, b"5.0.0", b"Returns a range of entries backwards.")
declare(b"xsetid", xsetid, -3, FLAG_WRITE | FLAG_GROWS | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_STREAM, b"5.0.0",
        b"Sets the last id of a stream.")
declare(b"xtrim", xtrim, -4, FLAG_WRITE | FLAG_MANY | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_STREAM, b"5.0.0",
        b"Removes the oldest entries.")
