"""XINFO. The radix-tree fields report on the stream's B+tree instead."""

from libc.stdint cimport INT64_MAX, int64_t, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memcpy

from tenure._redis.compiled cimport (
    FLAG_READ, GROUP_STREAM, Call, declare, is_keyword, parse_integer_or_reply, reply_array, reply_bulk, reply_error,
    reply_help, reply_integer, reply_map, reply_nil, reply_text, time_to_date,
)
from tenure._redis.encodings.compiled cimport (
    CONSUMER_NAME_RECORD, CONSUMER_PENDING_RECORD, CONSUMER_RECORD, ENTRY_RECORD, GROUP_RECORD, PENDING_RECORD, Consumer,
    ConsumerGroup, PendingEntry, RecordKey, Stream, consumer_key, entries_count, entry_at_end, group_find, group_key,
    kind_key, make_stream_id, pending_find, record_at, record_find, record_id, record_name, records_count, records_seek,
    reply_entry, reply_id, stream_open,
)
from tenure._store.state.compiled cimport Element, ElementWalk, elements_count, walk_next


cdef bint open_stream(Call* c, Stream* s) noexcept nogil:
    if not stream_open(s, c, c.arguments[2]):
        return False
    if s.item == NULL:
        reply_error(c, b"ERR no such key")
    return s.item != NULL


cdef uint64_t consumer_pending_count(const Stream* s, const ConsumerGroup* group, const Consumer* consumer) noexcept nogil:
    cdef RecordKey held = consumer_key(CONSUMER_PENDING_RECORD, group.number, consumer.number)
    return records_count(s, &held)


cdef uint64_t count_records_with_prefix(const Stream* s, RecordKey prefix) noexcept nogil:
    return records_count(s, &prefix)


cdef void reply_entries_read(Call* c, const ConsumerGroup* group) noexcept nogil:
    if group.entries_read < 0:
        reply_nil(c)
    else:
        reply_integer(c, group.entries_read)


# --------------------------------------------------------------------------------------------------- GROUPS and CONSUMERS

cdef void xinfo_groups(Call* c) noexcept nogil:
    cdef RecordKey prefix = kind_key(GROUP_RECORD)
    cdef Element element
    cdef ConsumerGroup group
    cdef Stream s
    cdef ElementWalk w
    if not open_stream(c, &s):
        return
    reply_array(c, records_count(&s, &prefix))
    records_seek(&s, &prefix, &w)
    while record_at(&w, &prefix, &element):
        memcpy(&group, element.value.bytes, sizeof(ConsumerGroup))
        reply_map(c, 6)
        reply_text(c, b"name")
        reply_bulk(c, record_name(&element))
        reply_text(c, b"consumers")
        reply_integer(c, <int64_t>count_records_with_prefix(&s, group_key(CONSUMER_RECORD, group.number)))
        reply_text(c, b"pending")
        reply_integer(c, <int64_t>count_records_with_prefix(&s, group_key(PENDING_RECORD, group.number)))
        reply_text(c, b"last-delivered-id")
        reply_id(c, group.last_delivered_id)
        reply_text(c, b"entries-read")
        reply_entries_read(c, &group)
        reply_text(c, b"lag")
        reply_lag(c, &s, &group)
        walk_next(&w)


cdef void xinfo_consumers(Call* c) noexcept nogil:
    cdef char text[512]
    cdef Consumer consumer
    cdef RecordKey prefix
    cdef Element element
    cdef ConsumerGroup group
    cdef Stream s
    cdef ElementWalk w
    if not open_stream(c, &s):
        return
    if not group_find(&s, c.arguments[3], &group):
        snprintf(
            text, sizeof(text), b"NOGROUP No such consumer group '%.*s' for key name '%.*s'",
            <int>min(c.arguments[3].size, <uint32_t>200), c.arguments[3].bytes,
            <int>min(c.arguments[2].size, <uint32_t>200), c.arguments[2].bytes)
        reply_error(c, text)
        return
    prefix = group_key(CONSUMER_RECORD, group.number)
    reply_array(c, records_count(&s, &prefix))
    records_seek(&s, &prefix, &w)
    while record_at(&w, &prefix, &element):
        memcpy(&consumer, element.value.bytes, sizeof(Consumer))
        reply_map(c, 3)
        reply_text(c, b"name")
        reply_bulk(c, record_name(&element))
        reply_text(c, b"pending")
        reply_integer(c, <int64_t>consumer_pending_count(&s, &group, &consumer))
        reply_text(c, b"idle")
        reply_integer(c, max(c.now_ms - consumer.seen_ms, <int64_t>0))
        walk_next(&w)


# ------------------------------------------------------------------------------------------------------------- STREAM

cdef void reply_pending_info(
        Call* c, const Stream* s, const ConsumerGroup* group, RecordKey prefix, int64_t limit) noexcept nogil:
    """Reply with the pending entries of a consumer, or of a group (with consumer names), as selected by `prefix`."""
    cdef bint named = prefix.bytes[0] == PENDING_RECORD
    cdef uint64_t count = min(records_count(s, &prefix), <uint64_t>limit)
    cdef Element element, name
    cdef RecordKey by_number
    cdef PendingEntry pending
    cdef ElementWalk w
    reply_array(c, count)
    records_seek(s, &prefix, &w)
    while count and record_at(&w, &prefix, &element):
        pending_find(s, group.number, record_id(&element), &pending)
        reply_array(c, 4 if named else 3)
        reply_id(c, record_id(&element))
        if named:
            by_number = consumer_key(CONSUMER_NAME_RECORD, group.number, pending.consumer)
            record_find(s, &by_number, &name)
            reply_bulk(c, name.value)
        reply_integer(c, time_to_date(c, pending.delivered_ms))
        reply_integer(c, pending.delivery_count)
        walk_next(&w)
        count -= 1


cdef void reply_consumers(Call* c, const Stream* s, const ConsumerGroup* group, int64_t limit) noexcept nogil:
    cdef RecordKey prefix = group_key(CONSUMER_RECORD, group.number)
    cdef Consumer consumer
    cdef Element element
    cdef ElementWalk w
    reply_array(c, records_count(s, &prefix))
    records_seek(s, &prefix, &w)
    while record_at(&w, &prefix, &element):
        memcpy(&consumer, element.value.bytes, sizeof(Consumer))
        reply_map(c, 4)
        reply_text(c, b"name")
        reply_bulk(c, record_name(&element))
        reply_text(c, b"seen-time")
        reply_integer(c, time_to_date(c, consumer.seen_ms))
        reply_text(c, b"pel-count")
        reply_integer(c, <int64_t>consumer_pending_count(s, group, &consumer))
        reply_text(c, b"pending")
        reply_pending_info(c, s, group, consumer_key(CONSUMER_PENDING_RECORD, group.number, consumer.number), limit)
        walk_next(&w)


cdef void reply_groups(Call* c, const Stream* s, int64_t limit) noexcept nogil:
    cdef RecordKey prefix = kind_key(GROUP_RECORD)
    cdef Element element
    cdef ConsumerGroup group
    cdef ElementWalk w
    reply_array(c, records_count(s, &prefix))
    records_seek(s, &prefix, &w)
    while record_at(&w, &prefix, &element):
        memcpy(&group, element.value.bytes, sizeof(ConsumerGroup))
        reply_map(c, 7)
        reply_text(c, b"name")
        reply_bulk(c, record_name(&element))
        reply_text(c, b"last-delivered-id")
        reply_id(c, group.last_delivered_id)
        reply_text(c, b"entries-read")
        reply_entries_read(c, &group)
        reply_text(c, b"lag")
        reply_lag(c, s, &group)
        reply_text(c, b"pel-count")
        reply_integer(c, <int64_t>count_records_with_prefix(s, group_key(PENDING_RECORD, group.number)))
        reply_text(c, b"pending")
        reply_pending_info(c, s, &group, group_key(PENDING_RECORD, group.number), limit)
        reply_text(c, b"consumers")
        reply_consumers(c, s, &group, limit)
        walk_next(&w)


cdef void reply_entries(Call* c, const Stream* s, int64_t limit) noexcept nogil:
    cdef RecordKey prefix = kind_key(ENTRY_RECORD)
    cdef uint64_t count = min(entries_count(s), <uint64_t>limit)
    cdef Element element
    cdef ElementWalk w
    reply_array(c, count)
    records_seek(s, &prefix, &w)
    while count and record_at(&w, &prefix, &element):
        reply_entry(c, &element)
        walk_next(&w)
        count -= 1


cdef void reply_entry_at_end(Call* c, const Stream* s, bint last) noexcept nogil:
    cdef Element element
    if entry_at_end(s, last, &element):
        reply_entry(c, &element)
    else:
        reply_nil(c)


cdef bint parse_xinfo_options(Call* c, bint* full, int64_t* limit) noexcept nogil:
    cdef char text[128]
    full[0] = c.count > 3
    limit[0] = 10
    if c.count > 3 and (
        not is_keyword(c.arguments[3], b"full") or (c.count != 4 and (c.count != 6 or not is_keyword(c.arguments[4], b"count")))
    ):
        snprintf(
            text, sizeof(text), b"ERR unknown subcommand or wrong number of arguments for '%.*s'. Try XINFO HELP.",
            <int>c.arguments[1].size, c.arguments[1].bytes)
        reply_error(c, text)
        return False
    if c.count == 6 and not parse_integer_or_reply(c, c.arguments[5], limit):
        return False
    if limit[0] <= 0:
        limit[0] = INT64_MAX if limit[0] == 0 else 10
    return True


cdef void xinfo_stream(Call* c) noexcept nogil:
    cdef Element first
    cdef int64_t limit
    cdef bint full
    cdef Stream s
    if not open_stream(c, &s) or not parse_xinfo_options(c, &full, &limit):
        return
    reply_map(c, 9 if full else 10)
    reply_text(c, b"length")
    reply_integer(c, <int64_t>entries_count(&s))
    reply_text(c, b"radix-tree-keys")
    reply_integer(c, <int64_t>elements_count(c.base, s.item))
    reply_text(c, b"radix-tree-nodes")
    reply_integer(c, <int64_t>elements_count(c.base, s.item))
    reply_text(c, b"last-generated-id")
    reply_id(c, s.head.last_id)
    reply_text(c, b"max-deleted-entry-id")
    reply_id(c, s.head.max_deleted_id)
    reply_text(c, b"entries-added")
    reply_integer(c, <int64_t>s.head.entries_added)
    reply_text(c, b"recorded-first-entry-id")
    reply_id(c, record_id(&first) if entry_at_end(&s, False, &first) else make_stream_id(0, 0))
    if full:
        reply_text(c, b"entries")
        reply_entries(c, &s, limit)
        reply_text(c, b"groups")
        reply_groups(c, &s, limit)
    else:
        reply_text(c, b"groups")
        reply_integer(c, <int64_t>count_records_with_prefix(&s, kind_key(GROUP_RECORD)))
        reply_text(c, b"first-entry")
        reply_entry_at_end(c, &s, False)
        reply_text(c, b"last-entry")
        reply_entry_at_end(c, &s, True)


declare(b"xinfo", NULL, -2, 0, 0, 0, 0, GROUP_STREAM, b"5.0.0", b"Describes streams.")
declare(b"xinfo|consumers", xinfo_consumers, 4, FLAG_READ, 2, 2, 1, GROUP_STREAM, b"5.0.0",
        b"Describes the consumers of a group.")
declare(b"xinfo|groups", xinfo_groups, 3, FLAG_READ, 2, 2, 1, GROUP_STREAM, b"5.0.0", b"Describes the groups of a stream.")
declare(b"xinfo|help", reply_help, 2, FLAG_READ, 0, 0, 0, GROUP_STREAM, b"5.0.0", b"Lists the subcommands.")
declare(b"xinfo|stream", xinfo_stream, -3, FLAG_READ, 2, 2, 1, GROUP_STREAM, b"5.0.0", b"Describes a stream.")
