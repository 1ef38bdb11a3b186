"""Reads and writes a stream's records: entries, groups, consumers and pending entries."""

from libc.stdint cimport UINT64_MAX, uint8_t
from libc.stdio cimport snprintf
from libc.string cimport memchr, memcmp, memcpy, memset

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport (
    FLAG_READ, emit_event, find_key, find_typed, parse_unsigned, read_key, record_write_result, reply_array, reply_bulk,
    reply_error,
)
from tenure._store.state.compiled cimport (
    NOTIFY_STREAM, TYPE_STREAM, check_value_size, count_elements_below, drop_element, drop_range, element_find, put_element,
    walk_element, walk_seek, walk_select,
)
from tenure._store.tree.compiled cimport Reader, decode_bytes, decode_varint, put_bytes, put_varint, varint_bytes


# ---------------------------------------------------------------------------------------------------------------- ids

cdef StreamId make_stream_id(uint64_t ms, uint64_t sequence) noexcept nogil:
    cdef StreamId id
    id.ms = ms
    id.sequence = sequence
    return id


cdef bint id_step(StreamId* id, bint back) noexcept nogil:
    cdef uint64_t edge = 0 if back else UINT64_MAX
    if id.ms == edge and id.sequence == edge:
        return False
    if id.sequence == edge:
        id.ms += -1 if back else 1
    id.sequence += -1 if back else 1        # wraps around
    return True


cdef void reply_id(Call* c, StreamId id) noexcept nogil:
    cdef char text[48]
    cdef Key encoded
    encoded.bytes = text
    encoded.size = <uint32_t>snprintf(
        text, sizeof(text), b"%llu-%llu", <unsigned long long>id.ms, <unsigned long long>id.sequence)
    reply_bulk(c, encoded)


cdef bint parse_id(Key text, uint64_t sequence, StreamId* id) noexcept nogil:
    cdef const char* dash = <const char*>memchr(text.bytes, c"-", text.size)
    cdef Key behind
    id.sequence = sequence
    if dash != NULL:
        behind.bytes = dash + 1
        behind.size = text.size - <uint32_t>(behind.bytes - text.bytes)
        text.size = <uint32_t>(dash - text.bytes)
        if not parse_unsigned(behind, &id.sequence):
            return False
    return parse_unsigned(text, &id.ms)


cdef bint refuse_id(Call* c) noexcept nogil:
    reply_error(c, b"ERR Invalid stream ID specified as stream command argument")
    return False


cdef bint parse_id_or_reply(Call* c, Key text, StreamId* id) noexcept nogil:
    return parse_id(text, 0, id) or refuse_id(c)


cdef bint parse_id_bound(Call* c, Key text, bint begins, StreamId* id) noexcept nogil:
    cdef bint outside = text.size != 0 and text.bytes[0] == c"("
    if text.size == 1 and (text.bytes[0] == c"-" or text.bytes[0] == c"+"):
        id[0] = make_stream_id(0, 0) if text.bytes[0] == c"-" else make_stream_id(UINT64_MAX, UINT64_MAX)
        return True
    text.bytes += outside
    text.size -= outside
    if not parse_id(text, 0 if begins else UINT64_MAX, id):
        return refuse_id(c)
    if outside and not id_step(id, not begins):
        reply_error(c, b"ERR invalid start ID for the interval" if begins else b"ERR invalid end ID for the interval")
        return False
    return True


# ---------------------------------------------------------------------------------------------------------------- keys

cdef void append_big_endian(RecordKey* key, uint64_t number, uint32_t bytes) noexcept nogil:
    while bytes:
        bytes -= 1
        key.bytes[key.size] = <char>(number >> (8 * bytes))
        key.size += 1


cdef RecordKey kind_key(RecordKind kind) noexcept nogil:
    cdef RecordKey key
    key.size = 0
    append_big_endian(&key, kind, 1)
    return key


cdef RecordKey group_key(RecordKind kind, uint64_t group) noexcept nogil:
    cdef RecordKey key = kind_key(kind)
    append_big_endian(&key, group, 4)
    return key


cdef RecordKey consumer_key(RecordKind kind, uint64_t group, uint64_t consumer) noexcept nogil:
    cdef RecordKey key = group_key(kind, group)
    append_big_endian(&key, consumer, 4)
    return key


cdef RecordKey key_with_id(RecordKey key, StreamId id) noexcept nogil:
    append_big_endian(&key, id.ms, 8)
    append_big_endian(&key, id.sequence, 8)
    return key


cdef RecordKey entry_key(StreamId id) noexcept nogil:
    return key_with_id(kind_key(ENTRY_RECORD), id)


cdef RecordKey pending_key(uint64_t group, StreamId id) noexcept nogil:
    return key_with_id(group_key(PENDING_RECORD, group), id)


cdef RecordKey consumer_pending_key(uint64_t group, uint64_t consumer, StreamId id) noexcept nogil:
    return key_with_id(consumer_key(CONSUMER_PENDING_RECORD, group, consumer), id)


cdef uint64_t load_big_endian64(const char* bytes) noexcept nogil:
    cdef uint64_t number = 0
    cdef uint32_t i
    for i in range(8):
        number = number << 8 | <uint8_t>bytes[i]
    return number


cdef StreamId record_id(const Element* element) noexcept nogil:
    cdef const char* end = element.key.bytes + element.key.size
    return make_stream_id(load_big_endian64(end - 16), load_big_endian64(end - 8))


cdef Key record_name(const Element* element) noexcept nogil:
    cdef uint32_t cut = 1 if element.key.bytes[0] == GROUP_RECORD else 5
    cdef Key name
    name.bytes = element.key.bytes + cut
    name.size = element.key.size - cut
    return name


cdef inline Key record_key_bytes(const RecordKey* key) noexcept nogil:
    cdef Key bytes
    bytes.bytes = &key.bytes[0]
    bytes.size = key.size
    return bytes


# ------------------------------------------------------------------------------------------------------------- reading

cdef bint stream_open(Stream* s, Call* c, Key key) noexcept nogil:
    cdef RecordKey head = kind_key(HEAD_RECORD)
    cdef Element element
    cdef bint refused
    memset(s, 0, sizeof(Stream))
    s.call = c
    s.key = key
    s.item = find_typed(c, key, TYPE_STREAM, &refused)
    if not refused and record_find(s, &head, &element):
        memcpy(&s.head, element.value.bytes, sizeof(StreamHead))
    return not refused


cdef bint stream_open_for_read(Stream* s, Call* c, Key key) noexcept nogil:
    if not c.command.flags & FLAG_READ:
        read_key(c, key)
    return stream_open(s, c, key)


cdef bint record_find(const Stream* s, const RecordKey* key, Element* element) noexcept nogil:
    return s.item != NULL and element_find(s.call.base, s.item, record_key_bytes(key), element)


cdef uint64_t count_records_below(const Stream* s, const RecordKey* key) noexcept nogil:
    return count_elements_below(s.call.base, s.item, record_key_bytes(key)) if s.item != NULL else 0


cdef uint64_t records_count(const Stream* s, const RecordKey* prefix) noexcept nogil:
    cdef RecordKey behind = prefix[0]
    cdef uint32_t i = behind.size
    while i:                    # increment the prefix; its first byte is never 0xFF, so this cannot overflow
        i -= 1
        behind.bytes[i] += 1
        if behind.bytes[i] != 0:
            break
    return count_records_below(s, &behind) - count_records_below(s, prefix)


cdef void records_seek(const Stream* s, const RecordKey* key, ElementWalk* w) noexcept nogil:
    if s.item != NULL:
        walk_seek(w, s.call.base, s.item, record_key_bytes(key))
    else:
        memset(w, 0, sizeof(ElementWalk))


cdef bint record_at(const ElementWalk* w, const RecordKey* prefix, Element* element) noexcept nogil:
    return (
        walk_element(w, element) and element.key.size >= prefix.size
        and memcmp(element.key.bytes, prefix.bytes, prefix.size) == 0
    )


cdef uint64_t entries_count(const Stream* s) noexcept nogil:
    cdef RecordKey prefix = kind_key(ENTRY_RECORD)
    return records_count(s, &prefix)


cdef uint64_t count_entries_between(const Stream* s, StreamId first, StreamId last) noexcept nogil:
    cdef RecordKey low = entry_key(first), high = entry_key(last)
    cdef Element element
    if id_compare(first, last) > 0:
        return 0
    return count_records_below(s, &high) - count_records_below(s, &low) + record_find(s, &high, &element)


cdef bint entry_at_end(const Stream* s, bint last, Element* element) noexcept nogil:
    cdef RecordKey prefix = kind_key(ENTRY_RECORD), behind = kind_key(GROUP_RECORD)
    cdef uint64_t rank
    cdef ElementWalk w
    if s.item == NULL:
        return False
    rank = count_records_below(s, &behind) - 1 if last else count_records_below(s, &prefix)  # the head is before all entries
    walk_select(&w, s.call.base, s.item, rank)
    return record_at(&w, &prefix, element)


# ---------------------------------------------------------------------------------------------------- records by name

cdef bint build_named_key(Vec[char]* bytes, RecordKey prefix, Key name, Key* key) noexcept nogil:
    memset(bytes, 0, sizeof(Vec[char]))
    if not (bytes.reserve(<size_t>prefix.size + name.size) and bytes.append(prefix.bytes, prefix.size)
            and bytes.append(name.bytes, name.size)):
        bytes.release()
        return False
    key.bytes = bytes.data
    key.size = prefix.size + name.size
    return True


cdef bint find_named_record(const Stream* s, RecordKey prefix, Key name, void* value, uint32_t size) noexcept nogil:
    cdef Vec[char] bytes
    cdef Element element
    cdef Key key
    cdef bint found
    if s.item == NULL:
        return False
    if not build_named_key(&bytes, prefix, name, &key):
        s.call.out_of_memory = s.call.store_full = True
        return False
    found = element_find(s.call.base, s.item, key, &element)
    if found:
        memcpy(value, element.value.bytes, size)
    bytes.release()
    return found


cdef bint put_stream_element(Stream* s, Key key, Key value) noexcept nogil:
    cdef bint done = record_write_result(
        s.call, put_element(&s.call.store.head, s.call.database, s.key, TYPE_STREAM, key, value))
    s.item = find_key(s.call, s.key)
    return done


cdef bint drop_stream_element(Stream* s, Key key) noexcept nogil:
    cdef bint done = record_write_result(s.call, drop_element(&s.call.store.head, s.call.database, s.key, key))
    s.item = find_key(s.call, s.key)
    return done


cdef bint put_named_record(Stream* s, RecordKey prefix, Key name, const void* value, uint32_t size) noexcept nogil:
    cdef Vec[char] bytes
    cdef Key key, stored
    cdef bint done
    stored.bytes = <const char*>value
    stored.size = size
    done = record_write_result(s.call, build_named_key(&bytes, prefix, name, &key)) and put_stream_element(s, key, stored)
    bytes.release()
    return done


cdef bint drop_named_record(Stream* s, RecordKey prefix, Key name) noexcept nogil:
    cdef Vec[char] bytes
    cdef Key key
    cdef bint done = record_write_result(s.call, build_named_key(&bytes, prefix, name, &key)) and drop_stream_element(s, key)
    bytes.release()
    return done


cdef bint group_find(const Stream* s, Key name, ConsumerGroup* group) noexcept nogil:
    return find_named_record(s, kind_key(GROUP_RECORD), name, group, sizeof(ConsumerGroup))


cdef bint group_put(Stream* s, Key name, const ConsumerGroup* group) noexcept nogil:
    return put_named_record(s, kind_key(GROUP_RECORD), name, group, sizeof(ConsumerGroup))


cdef bint group_drop(Stream* s, Key name) noexcept nogil:
    cdef ConsumerGroup group
    cdef RecordKey prefix
    cdef uint32_t kind
    if not group_find(s, name, &group):
        return not s.call.store_full
    for kind in range(<uint32_t>CONSUMER_RECORD, <uint32_t>CONSUMER_PENDING_RECORD + 1):
        prefix = group_key(<RecordKind>kind, group.number)
        if not records_drop(s, &prefix, records_count(s, &prefix)):
            return False
    return drop_named_record(s, kind_key(GROUP_RECORD), name)


cdef bint consumer_find(const Stream* s, const ConsumerGroup* group, Key name, Consumer* consumer) noexcept nogil:
    return find_named_record(s, group_key(CONSUMER_RECORD, group.number), name, consumer, sizeof(Consumer))


cdef bint consumer_put(Stream* s, const ConsumerGroup* group, Key name, const Consumer* consumer) noexcept nogil:
    cdef RecordKey by_number = consumer_key(CONSUMER_NAME_RECORD, group.number, consumer.number)
    cdef Element element
    return put_named_record(s, group_key(CONSUMER_RECORD, group.number), name, consumer, sizeof(Consumer)) and (
        record_find(s, &by_number, &element) or record_put(s, &by_number, name.bytes, name.size))


cdef bint consumer_drop(Stream* s, const ConsumerGroup* group, Key name) noexcept nogil:
    """Remove a consumer and its pending entries."""
    cdef Consumer consumer
    cdef RecordKey held, pending, by_number
    cdef Element element
    cdef ElementWalk w
    if not consumer_find(s, group, name, &consumer):
        return not s.call.store_full
    held = consumer_key(CONSUMER_PENDING_RECORD, group.number, consumer.number)
    records_seek(s, &held, &w)
    while record_at(&w, &held, &element):
        pending = pending_key(group.number, record_id(&element))
        if not drop_stream_element(s, element.key) or not record_drop(s, &pending):
            return False
        records_seek(s, &held, &w)
    by_number = consumer_key(CONSUMER_NAME_RECORD, group.number, consumer.number)
    return record_drop(s, &by_number) and drop_named_record(s, group_key(CONSUMER_RECORD, group.number), name)


# ------------------------------------------------------------------------------------------------------------ changing

cdef bint record_put(Stream* s, const RecordKey* key, const void* value, uint32_t size) noexcept nogil:
    cdef Key stored
    stored.bytes = <const char*>value
    stored.size = size
    return put_stream_element(s, record_key_bytes(key), stored)


cdef bint record_drop(Stream* s, const RecordKey* key) noexcept nogil:
    return drop_stream_element(s, record_key_bytes(key))


cdef bint records_drop(Stream* s, const RecordKey* prefix, uint64_t count) noexcept nogil:
    cdef bint done = record_write_result(
        s.call, drop_range(&s.call.store.head, s.call.database, s.key, count_records_below(s, prefix), count))
    s.item = find_key(s.call, s.key)
    return done


cdef bint stream_head_put(Stream* s) noexcept nogil:
    cdef RecordKey key = kind_key(HEAD_RECORD)
    return record_put(s, &key, &s.head, sizeof(StreamHead))


cdef bint entry_put(Stream* s, StreamId id, const Key* fields, uint32_t count) noexcept nogil:
    cdef RecordKey key = entry_key(id)
    cdef Vec[char] value
    cdef uint64_t size = varint_bytes(count)
    cdef uint32_t i
    cdef bint done
    memset(&value, 0, sizeof(value))
    for i in range(count):
        size += varint_bytes(fields[i].size) + fields[i].size
    # A script can name one long string so often that the sum exceeds 32 bits.
    if not record_write_result(s.call, check_value_size(&s.call.store.head, s.call.database, size, 0) and value.reserve(size)):
        return False
    put_varint(&value, count)
    for i in range(count):
        put_bytes(&value, fields[i])
    done = record_write_result(s.call, not value.failed) and record_put(s, &key, value.data, <uint32_t>value.size)
    value.release()
    return done


# ------------------------------------------------------------------------------------------------------------- pending

cdef bint pending_find(const Stream* s, uint64_t group, StreamId id, PendingEntry* pending) noexcept nogil:
    cdef RecordKey key = pending_key(group, id)
    cdef Element element
    if not record_find(s, &key, &element):
        return False
    memcpy(pending, element.value.bytes, sizeof(PendingEntry))
    return True


cdef bint pending_put(Stream* s, uint64_t group, StreamId id, const PendingEntry* pending) noexcept nogil:
    cdef RecordKey key = pending_key(group, id), held
    cdef PendingEntry before
    cdef bint there = pending_find(s, group, id, &before)
    if there and before.consumer != pending.consumer:
        held = consumer_pending_key(group, before.consumer, id)
        if not record_drop(s, &held):
            return False
        there = False
    held = consumer_pending_key(group, pending.consumer, id)
    return record_put(s, &key, pending, sizeof(PendingEntry)) and (there or record_put(s, &held, b"", 0))


cdef bint pending_drop(Stream* s, uint64_t group, StreamId id) noexcept nogil:
    cdef RecordKey key = pending_key(group, id), held
    cdef PendingEntry pending
    if not pending_find(s, group, id, &pending):
        return False
    held = consumer_pending_key(group, pending.consumer, id)
    return record_drop(s, &key) and record_drop(s, &held)


cdef bint consumer_touch(Stream* s, Key group_name, ConsumerGroup* group, Key name, Consumer* consumer) noexcept nogil:
    if not consumer_find(s, group, name, consumer):
        consumer.number = group.consumers_created
        group.consumers_created += 1
        if not group_put(s, group_name, group):
            return False
        emit_event(s.call, NOTIFY_STREAM, b"xgroup-createconsumer", s.call.database, s.key)
    consumer.seen_ms = s.call.now_ms
    return consumer_put(s, group, name, consumer)


cdef void reply_entry(Call* c, const Element* element) noexcept nogil:
    cdef Reader r
    cdef uint64_t count
    r.at = element.value.bytes
    r.end = r.at + element.value.size
    r.failed = False
    count = decode_varint(&r)
    reply_array(c, 2)
    reply_id(c, record_id(element))
    reply_array(c, count)
    while count and not c.out_of_memory:
        reply_bulk(c, decode_bytes(&r))
        count -= 1
