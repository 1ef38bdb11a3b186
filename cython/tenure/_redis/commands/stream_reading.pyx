"""XREAD and XREADGROUP: read new entries of several streams, or a consumer's pending entries."""

from libc.stdint cimport INT64_MAX, UINT64_MAX, int64_t, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memcpy, memset

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport (
    FLAG_BLOCKING, FLAG_COMPOUND, FLAG_MOVABLE_KEYS, FLAG_READ, FLAG_WRITE, GROUP_STREAM, Call, block_on_keys, declare,
    insert_array_header, insert_map_header, is_keyword, parse_integer, parse_integer_or_reply, reply_array, reply_bulk,
    reply_error, reply_nil_array, reply_syntax_error, saved_block_note, should_keep_waiting,
)
from tenure._redis.encodings.compiled cimport (
    CONSUMER_PENDING_RECORD, ENTRY_RECORD, Consumer, ConsumerGroup, PendingEntry, RecordKey, Stream, StreamId, consumer_key,
    consumer_pending_key, consumer_touch, count_entries_between, count_records_below, entry_at_end, entry_key, group_find,
    group_put, id_compare, id_step, kind_key, make_stream_id, parse_id_or_reply, pending_find, pending_put, record_at,
    record_find, record_id, records_count, records_seek, reply_entry, reply_id, stream_open, stream_open_for_read,
)
from tenure._store.state.compiled cimport TYPE_STREAM, Element, ElementWalk, walk_next
from tenure._store.tree.compiled cimport Key

cdef enum:
    ID_TEXT_BYTES = 42          # two numbers, a hyphen and the terminating zero

cdef struct XreadOptions:
    bint by_group
    bint no_ack                 # NOACK
    bint is_blocking            # BLOCK
    int64_t timeout_ms
    Key group                   # `bytes` is null if not given
    Key consumer
    uint64_t limit              # COUNT: the maximum number of entries from each stream
    uint32_t first_key          # the position of the first key
    uint32_t stream_count

cdef struct StreamCursor:
    StreamId after
    bint only_undelivered       # `>`: entries that were never delivered to the group


# ---------------------------------------------------------------------------------------------------------- arguments

cdef bint parse_xread_block(Call* c, Key argument, XreadOptions* r) noexcept nogil:
    r.is_blocking = True
    if not parse_integer(argument, &r.timeout_ms):
        reply_error(c, b"ERR timeout is not an integer or out of range")
        return False
    if r.timeout_ms < 0:
        reply_error(c, b"ERR timeout is negative")
        return False
    return True


cdef bint parse_xread_count(Call* c, Key argument, XreadOptions* r) noexcept nogil:
    cdef int64_t limit
    if not parse_integer_or_reply(c, argument, &limit):
        return False
    r.limit = <uint64_t>(limit if limit > 0 else INT64_MAX)
    return True


cdef bint parse_streams_option(Call* c, uint32_t begin, XreadOptions* r) noexcept nogil:
    cdef char text[160]
    r.first_key = begin
    r.stream_count = (c.count - begin) // 2
    if (c.count - begin) % 2 == 0:
        return True
    snprintf(
        text, sizeof(text), b"ERR Unbalanced XREAD list of streams: for each stream key an ID or '%c' must be specified.",
        <int>(c">" if r.by_group else c"$"))
    reply_error(c, text)
    return False


cdef bint parse_xread_options(Call* c, bint by_group, XreadOptions* r) noexcept nogil:
    cdef uint32_t i = 1, left
    cdef Key word
    memset(r, 0, sizeof(XreadOptions))
    r.by_group = by_group
    r.limit = <uint64_t>INT64_MAX
    while i < c.count and r.first_key == 0:
        word = c.arguments[i]
        left = c.count - i - 1
        if is_keyword(word, b"block") and left:
            i += 1
            if not parse_xread_block(c, c.arguments[i], r):
                return False
        elif is_keyword(word, b"count") and left:
            i += 1
            if not parse_xread_count(c, c.arguments[i], r):
                return False
        elif is_keyword(word, b"streams") and left:
            if not parse_streams_option(c, i + 1, r):
                return False
        elif is_keyword(word, b"group") and left >= 2:
            if not by_group:
                reply_error(c, b"ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead.")
                return False
            r.group = c.arguments[i + 1]
            r.consumer = c.arguments[i + 2]
            i += 2
        elif is_keyword(word, b"noack"):
            if not by_group:
                reply_error(c, b"ERR The NOACK option is only supported by XREADGROUP. You called XREAD instead.")
                return False
            r.no_ack = True
        else:
            reply_syntax_error(c)
            return False
        i += 1
    if r.first_key == 0:
        reply_syntax_error(c)
    elif by_group and r.group.bytes == NULL:
        reply_error(c, b"ERR Missing GROUP option for XREADGROUP")
    else:
        return True
    return False


cdef void reply_no_group(Call* c, Key key, Key group) noexcept nogil:
    cdef char text[512]
    snprintf(
        text, sizeof(text), b"NOGROUP No such key '%.*s' or consumer group '%.*s' in XREADGROUP with GROUP option",
        <int>min(key.size, <uint32_t>200), key.bytes, <int>min(group.size, <uint32_t>200), group.bytes)
    reply_error(c, text)


cdef void reply_meaningless_id(Call* c, int id) noexcept nogil:
    cdef char text[256]
    snprintf(
        text, sizeof(text), b"ERR The %c ID is meaningless in the context of XREADGROUP: you want to read the history of this "
        b"consumer by specifying a proper ID, or use the > ID to get new messages. The %c ID would just return an empty "
        b"result set.", id, id)
    reply_error(c, text)


cdef bint parse_stream_cursor(Call* c, const XreadOptions* r, uint32_t i, StreamCursor* cursor) noexcept nogil:
    cdef Key text = c.arguments[r.first_key + r.stream_count + i]
    cdef Element last
    cdef ConsumerGroup group
    cdef Stream s
    memset(cursor, 0, sizeof(StreamCursor))
    if not stream_open_for_read(&s, c, c.arguments[r.first_key + i]):
        return False
    if r.by_group and not group_find(&s, r.group, &group):
        reply_no_group(c, s.key, r.group)
        return False
    if text.size == 1 and (text.bytes[0] == c"$" or text.bytes[0] == c"+"):
        if r.by_group:
            reply_meaningless_id(c, text.bytes[0])
            return False
        cursor.after = s.head.last_id
        if text.bytes[0] == c"+" and entry_at_end(&s, True, &last):
            cursor.after = record_id(&last)
            id_step(&cursor.after, True)
        return True
    if text.size == 1 and text.bytes[0] == c">":
        if not r.by_group:
            reply_error(c, b"ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> "
                        b"option.")
            return False
        cursor.only_undelivered = True
        return True
    return parse_id_or_reply(c, text, &cursor.after)


cdef bint resolve_stream_ids(Call* c, ResolvedIds* into) noexcept nogil:
    cdef StreamCursor cursor
    cdef XreadOptions r
    cdef Key* id
    cdef uint32_t i
    if c.command.run != xread or not parse_xread_options(c, False, &r) or not r.is_blocking:
        return True
    if not into.arguments.assign(c.arguments, c.count) or not into.texts.reserve(<size_t>r.stream_count * ID_TEXT_BYTES):
        return False
    for i in range(r.stream_count):
        id = &into.arguments.data[r.first_key + r.stream_count + i]
        c.undecided = False     # a lookup sets this if the key may have expired, which only the leader can confirm
        if id.size == 1 and id.bytes[0] in b"$+" and parse_stream_cursor(c, &r, i, &cursor) and not c.undecided:
            id.bytes = into.texts.extend(ID_TEXT_BYTES)
            id.size = snprintf(
                <char*>id.bytes, ID_TEXT_BYTES, b"%llu-%llu", <unsigned long long>cursor.after.ms,
                <unsigned long long>cursor.after.sequence)
    return True


# -------------------------------------------------------------------------------------------------------------- replies

cdef bint has_entries_after(const Stream* s, StreamId behind) noexcept nogil:
    cdef Element last
    return entry_at_end(s, True, &last) and id_compare(record_id(&last), behind) > 0


cdef void reply_stream_header(Call* c, Key key) noexcept nogil:
    """Begin a stream's part of the reply. Its entries follow."""
    if c.protocol != 3:
        reply_array(c, 2)
    reply_bulk(c, key)


cdef void reply_entries_from(const Stream* s, StreamId first, uint64_t limit) noexcept nogil:
    cdef RecordKey prefix = kind_key(ENTRY_RECORD), key = entry_key(first)
    cdef uint64_t count = min(count_entries_between(s, first, make_stream_id(UINT64_MAX, UINT64_MAX)), limit)
    cdef Element element
    cdef ElementWalk w
    reply_array(s.call, count)
    records_seek(s, &key, &w)
    while count and record_at(&w, &prefix, &element):
        reply_entry(s.call, &element)
        walk_next(&w)
        count -= 1


cdef bint deliver_new_entries(Stream* s, ConsumerGroup* group, const Consumer* consumer, const XreadOptions* r) noexcept nogil:
    """Deliver the group's unread entries to a consumer, and mark them as pending."""
    cdef RecordKey prefix = kind_key(ENTRY_RECORD), key
    cdef StreamId id = group.last_delivered_id
    cdef PendingEntry pending
    cdef Element element
    cdef uint64_t count
    cdef ElementWalk w
    pending.consumer = consumer.number
    pending.delivered_ms = s.call.now_ms
    pending.delivery_count = 1
    id_step(&id, False)
    count = min(count_entries_between(s, id, make_stream_id(UINT64_MAX, UINT64_MAX)), r.limit)
    reply_array(s.call, count)
    while count:
        key = entry_key(id)
        records_seek(s, &key, &w)
        record_at(&w, &prefix, &element)
        reply_entry(s.call, &element)
        group.last_delivered_id = id = record_id(&element)
        advance_entries_read(s, group, id)
        if not r.no_ack and not pending_put(s, group.number, id, &pending):
            return False
        id_step(&id, False)
        count -= 1
    return group_put(s, r.group, group)


cdef bint reply_consumer_pending(
        Stream* s, const ConsumerGroup* group, const Consumer* consumer, StreamId first, uint64_t limit) noexcept nogil:
    """Reply with a consumer's pending entries, which counts as another delivery."""
    cdef RecordKey held = consumer_key(CONSUMER_PENDING_RECORD, group.number, consumer.number), key = consumer_pending_key(
        group.number, consumer.number, first)
    cdef uint64_t count = min(count_records_below(s, &held) + records_count(s, &held) - count_records_below(s, &key), limit)
    cdef PendingEntry pending
    cdef Element element
    cdef ElementWalk w
    cdef StreamId id
    reply_array(s.call, count)
    while count:
        records_seek(s, &key, &w)
        record_at(&w, &held, &element)
        id = record_id(&element)
        key = entry_key(id)
        if record_find(s, &key, &element):
            reply_entry(s.call, &element)
            pending_find(s, group.number, id, &pending)
            pending.delivered_ms = s.call.now_ms
            pending.delivery_count += 1
            if not pending_put(s, group.number, id, &pending):
                return False
        else:
            reply_array(s.call, 2)
            reply_id(s.call, id)
            reply_nil_array(s.call)
        id_step(&id, False)
        key = consumer_pending_key(group.number, consumer.number, id)
        count -= 1
    return True


cdef bint read_for_group(Call* c, const XreadOptions* r, const StreamCursor* cursor, Key key, uint64_t* served) noexcept nogil:
    cdef StreamId first = cursor.after
    cdef Consumer consumer
    cdef ConsumerGroup group
    cdef Stream s
    stream_open(&s, c, key)
    group_find(&s, r.group, &group)
    if cursor.only_undelivered and not has_entries_after(&s, group.last_delivered_id):
        return True
    served[0] += 1
    reply_stream_header(c, key)
    if not consumer_touch(&s, r.group, &group, r.consumer, &consumer):
        return False
    if cursor.only_undelivered:
        return deliver_new_entries(&s, &group, &consumer, r)
    id_step(&first, False)
    return reply_consumer_pending(&s, &group, &consumer, first, r.limit)


cdef void read_stream(Call* c, const XreadOptions* r, const StreamCursor* cursor, Key key, uint64_t* served) noexcept nogil:
    cdef StreamId first = cursor.after
    cdef Stream s
    if should_keep_waiting(c, key, TYPE_STREAM):
        return
    stream_open(&s, c, key)
    if has_entries_after(&s, cursor.after):
        served[0] += 1
        reply_stream_header(c, key)
        id_step(&first, False)
        reply_entries_from(&s, first, r.limit)


cdef void block_on_streams(Call* c, const XreadOptions* r, const Vec[StreamCursor]* cursors) noexcept nogil:
    """Block for entries after the cursors' ids, or reply nil. The note saves the ids, so `$` keeps its current meaning."""
    cdef Key note
    note.bytes = <const char*>cursors.data
    note.size = <uint32_t>(cursors.size * sizeof(StreamCursor))
    if not r.is_blocking or not block_on_keys(c, c.arguments + r.first_key, r.stream_count, r.timeout_ms, r.by_group, note):
        reply_nil_array(c)


cdef void reply_streams(Call* c, const XreadOptions* r, const Vec[StreamCursor]* cursors) noexcept nogil:
    cdef size_t begin = c.reply.size
    cdef uint64_t served = 0
    cdef uint32_t i
    for i in range(r.stream_count):
        if c.out_of_memory:     # one long stream may be named any number of times
            return
        if not r.by_group:
            read_stream(c, r, &cursors.data[i], c.arguments[r.first_key + i], &served)
        elif not read_for_group(c, r, &cursors.data[i], c.arguments[r.first_key + i], &served):
            return
    if served == 0:
        block_on_streams(c, r, cursors)
    elif c.protocol == 3:
        insert_map_header(c, begin, served)
    else:
        insert_array_header(c, begin, served)


cdef bint check_group_exists(Call* c, const XreadOptions* r, Key key) noexcept nogil:
    """Whether the stream and the group of a blocked XREADGROUP still exist. If not, reply with an error."""
    cdef ConsumerGroup group
    cdef Stream s
    if should_keep_waiting(c, key, TYPE_STREAM):
        reply_error(c, b"UNBLOCKED the stream key no longer exists")
        return False
    stream_open(&s, c, key)
    if not group_find(&s, r.group, &group):
        reply_error(c, b"NOGROUP the consumer group this client was blocked on no longer exists")
        return False
    return True


cdef void run_xread(Call* c, bint by_group) noexcept nogil:
    cdef Vec[StreamCursor] cursors
    cdef XreadOptions r
    cdef StreamCursor cursor
    cdef uint32_t i
    cdef Key note = saved_block_note(c)
    cdef bint taken
    if not parse_xread_options(c, by_group, &r):
        return
    memset(&cursors, 0, sizeof(cursors))
    taken = cursors.reserve(r.stream_count)
    c.out_of_memory = c.store_full = not taken
    for i in range(r.stream_count):
        if note.size:       # the command was blocked before, so `$` keeps its earlier meaning
            memcpy(&cursor, note.bytes + i * sizeof(StreamCursor), sizeof(StreamCursor))
            taken = taken and (not by_group or check_group_exists(c, &r, c.arguments[r.first_key + i]))
        else:
            taken = taken and parse_stream_cursor(c, &r, i, &cursor)
        taken = taken and cursors.push(cursor)
    if taken:
        reply_streams(c, &r, &cursors)
    cursors.release()


cdef void xread(Call* c) noexcept nogil:
    run_xread(c, False)


cdef void xreadgroup(Call* c) noexcept nogil:
    run_xread(c, True)


declare(b"xread", xread, -4, FLAG_READ | FLAG_BLOCKING | FLAG_MOVABLE_KEYS, 0, 0, 0, GROUP_STREAM, b"5.0.0",
        b"Reads new entries from several streams.")
declare(b"xreadgroup", xreadgroup, -7, FLAG_WRITE | FLAG_BLOCKING | FLAG_COMPOUND | FLAG_MOVABLE_KEYS, 0, 0, 0, GROUP_STREAM,
        b"5.0.0", b"Reads new or pending entries for a consumer of a group.")
