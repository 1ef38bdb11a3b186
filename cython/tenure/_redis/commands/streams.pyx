"""Streams: adding, reading, trimming and deleting entries. Consumer groups are in `stream_groups.pyx`, XREAD in
`stream_reading.pyx`.
"""

from libc.stdint cimport INT64_MAX, UINT64_MAX, int64_t, uint32_t, uint64_t
from libc.string cimport memset

from tenure._redis.compiled cimport (
    FLAG_COMPOUND, FLAG_DENY_OOM, FLAG_FAST, FLAG_READ, FLAG_SHORT_REPLY, FLAG_WRITE, GROUP_STREAM, Call, declare,
    emit_change_events, is_keyword, parse_integer_or_reply, reply_array, reply_error, reply_integer, reply_nil,
    reply_nil_array, reply_ok, reply_syntax_error, reply_wrong_arity, time_to_date,
)
from tenure._redis.encodings.compiled cimport (
    ENTRY_RECORD, RecordKey, Stream, StreamId, count_entries_between, count_records_below, entries_count, entry_at_end,
    entry_key, entry_put, id_compare, id_is_zero, id_step, kind_key, make_stream_id, parse_id, parse_id_bound,
    parse_id_or_reply, record_at, record_drop, record_find, record_id, records_drop, reply_entry, reply_id, stream_head_put,
    stream_open,
)
from tenure._store.state.compiled cimport Element, ElementWalk, walk_next, walk_previous, walk_select
from tenure._store.tree.compiled cimport Key

cdef enum:
    DEFAULT_TRIM_LIMIT = 10_000  # the default LIMIT of a trim with `~`


# ------------------------------------------------------------------------------------------------------------ trimming

cdef enum TrimBy:
    NO_TRIM, BY_LENGTH, BY_ID

cdef struct TrimOptions:
    TrimBy by
    bint approximate            # `~`: approximate trimming
    bint has_limit
    int64_t limit
    int64_t max_length          # MAXLEN: the number of entries to keep
    StreamId min_id             # MINID: the lowest id to keep


cdef bint parse_trim_strategy(Call* c, uint32_t* at, TrimOptions* trim) noexcept nogil:
    """Parse MAXLEN or MINID at `at`, and leave `at` on the option's last argument."""
    cdef bint by_length = is_keyword(c.arguments[at[0]], b"maxlen")
    cdef Key next = c.arguments[at[0] + 1]
    if trim.by != NO_TRIM:
        reply_error(c, b"ERR syntax error, MAXLEN and MINID options at the same time are not compatible")
        return False
    at[0] += 1
    trim.approximate = False
    if at[0] + 1 < c.count and next.size == 1 and (next.bytes[0] == c"~" or next.bytes[0] == c"="):
        trim.approximate = next.bytes[0] == c"~"
        at[0] += 1
    trim.by = BY_LENGTH if by_length else BY_ID
    if not by_length:
        return parse_id_or_reply(c, c.arguments[at[0]], &trim.min_id)
    if not parse_integer_or_reply(c, c.arguments[at[0]], &trim.max_length):
        return False
    if trim.max_length < 0:
        reply_error(c, b"ERR The MAXLEN argument must be >= 0.")
        return False
    return True


cdef bint parse_trim_limit(Call* c, Key argument, TrimOptions* trim) noexcept nogil:
    trim.has_limit = True
    if not parse_integer_or_reply(c, argument, &trim.limit):
        return False
    if trim.limit < 0:
        reply_error(c, b"ERR The LIMIT argument must be >= 0.")
        return False
    return True


cdef bint check_trim_options(Call* c, TrimOptions* trim) noexcept nogil:
    if trim.limit and trim.by == NO_TRIM:
        reply_error(c, b"ERR syntax error, LIMIT cannot be used without specifying a trimming strategy")
        return False
    if trim.has_limit and not trim.approximate:
        reply_error(c, b"ERR syntax error, LIMIT cannot be used without the special ~ option")
        return False
    if trim.approximate and not trim.has_limit:
        trim.limit = DEFAULT_TRIM_LIMIT
    return True


cdef int64_t trim_stream(Stream* s, const TrimOptions* trim) noexcept nogil:
    """Trim the stream, and return the number of removed entries. `~` trims exactly too, up to its LIMIT."""
    cdef int64_t excess = 0
    cdef RecordKey entries = kind_key(ENTRY_RECORD)
    cdef StreamId last = trim.min_id
    if trim.by == BY_LENGTH:
        excess = <int64_t>entries_count(s) - trim.max_length
    elif trim.by == BY_ID and id_step(&last, True):
        excess = <int64_t>count_entries_between(s, make_stream_id(0, 0), last)
    if trim.limit:
        excess = min(excess, trim.limit)
    return excess if excess > 0 and records_drop(s, &entries, <uint64_t>excess) else 0


cdef void xtrim(Call* c) noexcept nogil:
    cdef uint32_t i = 2
    cdef TrimOptions trim
    cdef Stream s
    memset(&trim, 0, sizeof(trim))
    while i < c.count:
        if (is_keyword(c.arguments[i], b"maxlen") or is_keyword(c.arguments[i], b"minid")) and i + 1 < c.count:
            if not parse_trim_strategy(c, &i, &trim):
                return
        elif is_keyword(c.arguments[i], b"limit") and i + 1 < c.count:
            i += 1
            if not parse_trim_limit(c, c.arguments[i], &trim):
                return
        else:
            reply_syntax_error(c)
            return
        i += 1
    if trim.by == NO_TRIM and not trim.limit:
        reply_error(c, b"ERR syntax error, XTRIM must be called with a trimming strategy")
    elif check_trim_options(c, &trim) and stream_open(&s, c, c.arguments[1]):
        reply_integer(c, trim_stream(&s, &trim))


# -------------------------------------------------------------------------------------------------------------- adding

cdef struct XaddOptions:
    TrimOptions trim
    bint no_mkstream            # NOMKSTREAM
    bint explicit_id            # the id is not `*`: the client gave at least its milliseconds
    bint auto_sequence          # the id has the form ms-*
    StreamId id


cdef bint parse_new_id(Call* c, Key text, XaddOptions* a) noexcept nogil:
    a.explicit_id = not (text.size == 1 and text.bytes[0] == c"*")
    if not a.explicit_id:
        return True
    a.auto_sequence = text.size > 2 and text.bytes[text.size - 2] == c"-" and text.bytes[text.size - 1] == c"*"
    text.size -= 2 if a.auto_sequence else 0
    return parse_id_or_reply(c, text, &a.id)


cdef uint32_t parse_xadd_options(Call* c, XaddOptions* a) noexcept nogil:
    """Parse XADD's options and id, and return the position of the id. Returns 0 after replying with an error."""
    cdef uint32_t i = 2
    cdef Key word
    memset(a, 0, sizeof(XaddOptions))
    while i < c.count:
        word = c.arguments[i]
        if (is_keyword(word, b"maxlen") or is_keyword(word, b"minid")) and i + 1 < c.count:
            if not parse_trim_strategy(c, &i, &a.trim):
                return 0
        elif is_keyword(word, b"limit") and i + 1 < c.count:
            i += 1
            if not parse_trim_limit(c, c.arguments[i], &a.trim):
                return 0
        elif is_keyword(word, b"nomkstream"):
            a.no_mkstream = True
        else:
            if not parse_new_id(c, word, a):
                return 0
            break
        i += 1
    return i if check_trim_options(c, &a.trim) else 0


cdef bint choose_id(const Stream* s, const XaddOptions* a, StreamId* id) noexcept nogil:
    """Compute the new entry's id. Returns False if it would not be greater than the stream's last id."""
    id[0] = a.id
    if not a.explicit_id:
        id[0] = make_stream_id(<uint64_t>time_to_date(s.call, s.call.now_ms), 0)
        if id_compare(id[0], s.head.last_id) > 0:
            return True
        id[0] = s.head.last_id
        return id_step(id, False)
    if a.auto_sequence and id.ms == s.head.last_id.ms:
        if s.head.last_id.sequence == UINT64_MAX:
            return False
        id.sequence = s.head.last_id.sequence + 1
    return id_compare(id[0], s.head.last_id) > 0


cdef void xadd(Call* c) noexcept nogil:
    cdef XaddOptions a
    cdef uint32_t at = parse_xadd_options(c, &a)
    cdef Stream s
    cdef StreamId id
    if at == 0:
        return
    if c.count < at + 3 or (c.count - at) % 2 == 0:
        reply_wrong_arity(c)
        return
    if a.explicit_id and not a.auto_sequence and id_is_zero(a.id):
        reply_error(c, b"ERR The ID specified in XADD must be greater than 0-0")
        return
    if not stream_open(&s, c, c.arguments[1]):
        return
    if s.item == NULL and a.no_mkstream:
        reply_nil(c)
        return
    if s.head.last_id.ms == UINT64_MAX and s.head.last_id.sequence == UINT64_MAX:
        reply_error(c, b"ERR The stream has exhausted the last possible ID, unable to add more items")
        return
    if not choose_id(&s, &a, &id):
        reply_error(c, b"ERR The ID specified in XADD is equal or smaller than the target stream top item")
        return
    s.head.last_id = id
    s.head.entries_added += 1
    if stream_head_put(&s) and entry_put(&s, id, c.arguments + at + 1, c.count - at - 1):
        emit_change_events(c, b"xadd")
        trim_stream(&s, &a.trim)
        emit_change_events(c, b"xtrim")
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
    cdef StreamId first, last
    cdef Stream s
    cdef uint32_t i
    cdef ElementWalk w
    if backward:
        if not parse_id_bound(c, c.arguments[3], True, &first) or not parse_id_bound(c, c.arguments[2], False, &last):
            return
    elif not parse_id_bound(c, c.arguments[2], True, &first) or not parse_id_bound(c, c.arguments[3], False, &last):
        return
    for i in range(4, c.count, 2):
        if not is_keyword(c.arguments[i], b"count") or i + 1 == c.count:
            reply_syntax_error(c)
            return
        if not parse_integer_or_reply(c, c.arguments[i + 1], &limit):
            return
    if not stream_open(&s, c, c.arguments[1]):
        return
    if s.item != NULL and limit <= 0:
        reply_nil_array(c)
        return
    count = min(count_entries_between(&s, first, last), <uint64_t>limit) if s.item != NULL else 0
    reply_array(c, count)
    if count:
        key = entry_key(last if backward else first)
        before = count_records_below(&s, &key)
        if backward and not record_find(&s, &key, &element):
            before -= 1
        walk_select(&w, c.base, s.item, before)
    while count and record_at(&w, &prefix, &element):
        reply_entry(c, &element)
        if backward:
            walk_previous(&w)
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
    cdef StreamId id
    if not stream_open(&s, c, c.arguments[1]):
        return
    if s.item == NULL:
        reply_integer(c, 0)
        return
    for i in range(2, c.count):
        if not parse_id_or_reply(c, c.arguments[i], &id):
            return
    for i in range(2, c.count):
        parse_id(c.arguments[i], 0, &id)
        key = entry_key(id)
        if record_find(&s, &key, &element):
            if not record_drop(&s, &key):
                return
            gone += 1
            if id_compare(id, s.head.max_deleted_id) > 0:
                s.head.max_deleted_id = id
    if gone == 0 or stream_head_put(&s):
        reply_integer(c, gone)


cdef struct XsetidOptions:
    StreamId last_id
    StreamId max_deleted_id
    int64_t entries_added       # negative to leave it unchanged


cdef bint parse_xsetid_options(Call* c, XsetidOptions* to) noexcept nogil:
    cdef uint32_t i = 3
    memset(to, 0, sizeof(XsetidOptions))
    to.entries_added = -1
    if not parse_id_or_reply(c, c.arguments[2], &to.last_id):
        return False
    while i < c.count:
        if is_keyword(c.arguments[i], b"entriesadded") and i + 1 < c.count:
            if not parse_integer_or_reply(c, c.arguments[i + 1], &to.entries_added):
                return False
            if to.entries_added < 0:
                reply_error(c, b"ERR entries_added must be positive")
                return False
        elif is_keyword(c.arguments[i], b"maxdeletedid") and i + 1 < c.count:
            if not parse_id_or_reply(c, c.arguments[i + 1], &to.max_deleted_id):
                return False
            if id_compare(to.last_id, to.max_deleted_id) < 0:
                reply_error(c, b"ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id")
                return False
        else:
            reply_syntax_error(c)
            return False
        i += 2
    return True


cdef void xsetid(Call* c) noexcept nogil:
    cdef Element element
    cdef XsetidOptions to
    cdef Stream s
    if not parse_xsetid_options(c, &to) or not stream_open(&s, c, c.arguments[1]):
        return
    if s.item == NULL:
        reply_error(c, b"ERR no such key")
    elif entry_at_end(&s, True, &element) and id_compare(to.last_id, record_id(&element)) < 0:
        reply_error(c, b"ERR The ID specified in XSETID is smaller than the target stream top item")
    elif to.entries_added >= 0 and <uint64_t>to.entries_added < entries_count(&s):
        reply_error(c, b"ERR The entries_added specified in XSETID is smaller than the target stream length")
    elif id_compare(to.last_id, s.head.max_deleted_id) < 0:
        reply_error(c, b"ERR The ID specified in XSETID is smaller than current max_deleted_entry_id")
    else:
        s.head.last_id = to.last_id
        if to.entries_added >= 0:
            s.head.entries_added = <uint64_t>to.entries_added
        if not id_is_zero(to.max_deleted_id):
            s.head.max_deleted_id = to.max_deleted_id
        if stream_head_put(&s):
            reply_ok(c)


declare(b"xadd", xadd, -5, FLAG_WRITE | FLAG_DENY_OOM | FLAG_FAST | FLAG_COMPOUND | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_STREAM,
        b"5.0.0", b"Adds an entry.")
declare(b"xdel", xdel, -3, FLAG_WRITE | FLAG_FAST | FLAG_COMPOUND | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_STREAM, b"5.0.0",
        b"Deletes entries.")
declare(b"xlen", xlen, 2, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_STREAM, b"5.0.0", b"Counts the entries.")
declare(b"xrange", xrange_, -4, FLAG_READ, 1, 1, 1, GROUP_STREAM, b"5.0.0", b"Returns a range of entries.")
declare(b"xrevrange", xrevrange, -4, FLAG_READ, 1, 1, 1, GROUP_STREAM, b"5.0.0", b"Returns a range of entries backwards.")
declare(b"xsetid", xsetid, -3, FLAG_WRITE | FLAG_DENY_OOM | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_STREAM, b"5.0.0",
        b"Sets the last id of a stream.")
declare(b"xtrim", xtrim, -4, FLAG_WRITE | FLAG_COMPOUND | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_STREAM, b"5.0.0",
        b"Removes the oldest entries.")
