"""Reads and writes a stream's records: entries, groups, consumers and pending entries."""

from libc.stdint cimport UINT64_MAX, uint8_t
from libc.stdio cimport snprintf
from libc.string cimport memchr, memcmp, memcpy, memset

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport (
    FLAG_READ, announce, changed, find_key, find_typed, parse_unsigned, read_key, reply_array, reply_bulk, reply_error,
)
from tenure._store.state.compiled cimport (
    NOTIFY_STREAM, TYPE_STREAM, drop_element, drop_range, element_find, elements_below, may_have, put_element, walk_element,
    walk_seek, walk_select,
)
from tenure._store.tree.compiled cimport Reader, number_bytes, put_bytes, put_number, take_bytes, take_number


# ---------------------------------------------------------------------------------------------------------------- ids

cdef Id id_of(uint64_t ms, uint64_t sequence) noexcept nogil:
    cdef Id id
    id.ms = ms
    id.sequence = sequence
    return id


cdef bint id_step(Id* id, bint back) noexcept nogil:
    cdef uint64_t edge = 0 if back else UINT64_MAX
    if id.ms == edge and id.sequence == edge:
        return False
    if id.sequence == edge:
        id.ms += -1 if back else 1
    id.sequence += -1 if back else 1        # wraps around
    return True


cdef void reply_id(Call* c, Id id) noexcept nogil:
    cdef char text[48]
    cdef Key encoded
    encoded.bytes = text
    encoded.size = <uint32_t>snprintf(
        text, sizeof(text), b"%llu-%llu", <unsigned long long>id.ms, <unsigned long long>id.sequence)
    reply_bulk(c, encoded)


cdef bint parse_id(Key text, uint64_t sequence, Id* id) noexcept nogil:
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


cdef bint take_id(Call* c, Key text, Id* id) noexcept nogil:
    return parse_id(text, 0, id) or refuse_id(c)


cdef bint take_bound(Call* c, Key text, bint begins, Id* id) noexcept nogil:
    cdef bint outside = text.size != 0 and text.bytes[0] == c"("
    if text.size == 1 and (text.bytes[0] == c"-" or text.bytes[0] == c"+"):
        id[0] = id_of(0, 0) if text.bytes[0] == c"-" else id_of(UINT64_MAX, UINT64_MAX)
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

cdef void add_number(RecordKey* key, uint64_t number, uint32_t bytes) noexcept nogil:
    while bytes:
        bytes -= 1
        key.bytes[key.size] = <char>(number >> (8 * bytes))
        key.size += 1


cdef RecordKey kind_key(Kind kind) noexcept nogil:
    cdef RecordKey key
    key.size = 0
    add_number(&key, kind, 1)
    return key


cdef RecordKey group_key(Kind kind, uint64_t group) noexcept nogil:
    cdef RecordKey key = kind_key(kind)
    add_number(&key, group, 4)
    return key


cdef RecordKey consumer_key(Kind kind, uint64_t group, uint64_t consumer) noexcept nogil:
    cdef RecordKey key = group_key(kind, group)
    add_number(&key, consumer, 4)
    return key


cdef RecordKey with_id(RecordKey key, Id id) noexcept nogil:
    add_number(&key, id.ms, 8)
    add_number(&key, id.sequence, 8)
    return key


cdef RecordKey entry_key(Id id) noexcept nogil:
    return with_id(kind_key(ENTRY_RECORD), id)


cdef RecordKey pending_key(uint64_t group, Id id) noexcept nogil:
    return with_id(group_key(PENDING_RECORD, group), id)


cdef RecordKey held_key(uint64_t group, uint64_t consumer, Id id) noexcept nogil:
    return with_id(consumer_key(HELD_RECORD, group, consumer), id)


cdef uint64_t number_at(const char* bytes) noexcept nogil:
    cdef uint64_t number = 0
    cdef uint32_t i
    for i in range(8):
        number = number << 8 | <uint8_t>bytes[i]
    return number


cdef Id id_in(const Element* element) noexcept nogil:
    cdef const char* end = element.key.bytes + element.key.size
    return id_of(number_at(end - 16), number_at(end - 8))


cdef Key name_in(const Element* element) noexcept nogil:
    cdef uint32_t cut = 1 if element.key.bytes[0] == GROUP_RECORD else 5
    cdef Key name
    name.bytes = element.key.bytes + cut
    name.size = element.key.size - cut
    return name


cdef inline Key bytes_of(const RecordKey* key) noexcept nogil:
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


cdef bint stream_read(Stream* s, Call* c, Key key) noexcept nogil:
    if not c.command.flags & FLAG_READ:
        read_key(c, key)
    return stream_open(s, c, key)


cdef bint record_find(const Stream* s, const RecordKey* key, Element* element) noexcept nogil:
    return s.item != NULL and element_find(s.call.base, s.item, bytes_of(key), element)


cdef uint64_t records_below(const Stream* s, const RecordKey* key) noexcept nogil:
    return elements_below(s.call.base, s.item, bytes_of(key)) if s.item != NULL else 0


cdef uint64_t records_count(const Stream* s, const RecordKey* prefix) noexcept nogil:
    cdef RecordKey behind = prefix[0]
    cdef uint32_t i = behind.size
    while i:                    # increment the prefix; its first byte is never 0xFF, so this cannot overflow
        i -= 1
        behind.bytes[i] += 1
        if behind.bytes[i] != 0:
            break
    return records_below(s, &behind) - records_below(s, prefix)


cdef void records_seek(const Stream* s, const RecordKey* key, Walk* w) noexcept nogil:
    if s.item != NULL:
        walk_seek(w, s.call.base, s.item, bytes_of(key))
    else:
        memset(w, 0, sizeof(Walk))


cdef bint record_at(const Walk* w, const RecordKey* prefix, Element* element) noexcept nogil:
    return (
        walk_element(w, element) and element.key.size >= prefix.size
        and memcmp(element.key.bytes, prefix.bytes, prefix.size) == 0
    )


cdef uint64_t entries_count(const Stream* s) noexcept nogil:
    cdef RecordKey prefix = kind_key(ENTRY_RECORD)
    return records_count(s, &prefix)


cdef uint64_t entries_between(const Stream* s, Id first, Id last) noexcept nogil:
    cdef RecordKey low = entry_key(first), high = entry_key(last)
    cdef Element element
    if id_compare(first, last) > 0:
        return 0
    return records_below(s, &high) - records_below(s, &low) + record_find(s, &high, &element)


cdef bint entry_at_end(const Stream* s, bint last, Element* element) noexcept nogil:
    cdef RecordKey prefix = kind_key(ENTRY_RECORD), behind = kind_key(GROUP_RECORD)
    cdef uint64_t rank
    cdef Walk w
    if s.item == NULL:
        return False
    rank = records_below(s, &behind) - 1 if last else records_below(s, &prefix)     # the head is before all entries
    walk_select(&w, s.call.base, s.item, rank)
    return record_at(&w, &prefix, element)


# ---------------------------------------------------------------------------------------------------- records by name

cdef bint named_key(Vec[char]* bytes, RecordKey prefix, Key name, Key* key) noexcept nogil:
    memset(bytes, 0, sizeof(Vec[char]))
    if not (bytes.reserve(<size_t>prefix.size + name.size) and bytes.append(prefix.bytes, prefix.size)
            and bytes.append(name.bytes, name.size)):
        bytes.release()
        return False
    key.bytes = bytes.data
    key.size = prefix.size + name.size
    return True


cdef bint find_named(const Stream* s, RecordKey prefix, Key name, void* value, uint32_t size) noexcept nogil:
    cdef Vec[char] bytes
    cdef Element element
    cdef Key key
    cdef bint found
    if s.item == NULL:
        return False
    if not named_key(&bytes, prefix, name, &key):
        s.call.lost = s.call.full = True
        return False
    found = element_find(s.call.base, s.item, key, &element)
    if found:
        memcpy(value, element.value.bytes, size)
    bytes.release()
    return found


cdef bint put(Stream* s, Key key, Key value) noexcept nogil:
    cdef bint done = changed(
        s.call, put_element(&s.call.store.head, s.call.database, s.key, TYPE_STREAM, key, value))
    s.item = find_key(s.call, s.key)
    return done


cdef bint drop(Stream* s, Key key) noexcept nogil:
    cdef bint done = changed(s.call, drop_element(&s.call.store.head, s.call.database, s.key, key))
    s.item = find_key(s.call, s.key)
    return done


cdef bint put_named(Stream* s, RecordKey prefix, Key name, const void* value, uint32_t size) noexcept nogil:
    cdef Vec[char] bytes
    cdef Key key, stored
    cdef bint done
    stored.bytes = <const char*>value
    stored.size = size
    done = changed(s.call, named_key(&bytes, prefix, name, &key)) and put(s, key, stored)
    bytes.release()
    return done


cdef bint drop_named(Stream* s, RecordKey prefix, Key name) noexcept nogil:
    cdef Vec[char] bytes
    cdef Key key
    cdef bint done = changed(s.call, named_key(&bytes, prefix, name, &key)) and drop(s, key)
    bytes.release()
    return done


cdef bint group_find(const Stream* s, Key name, Group* group) noexcept nogil:
    return find_named(s, kind_key(GROUP_RECORD), name, group, sizeof(Group))


cdef bint group_put(Stream* s, Key name, const Group* group) noexcept nogil:
    return put_named(s, kind_key(GROUP_RECORD), name, group, sizeof(Group))


cdef bint group_drop(Stream* s, Key name) noexcept nogil:
    cdef Group group
    cdef RecordKey prefix
    cdef uint32_t kind
    if not group_find(s, name, &group):
        return not s.call.full
    for kind in range(<uint32_t>CONSUMER_RECORD, <uint32_t>HELD_RECORD + 1):
        prefix = group_key(<Kind>kind, group.number)
        if not records_drop(s, &prefix, records_count(s, &prefix)):
            return False
    return drop_named(s, kind_key(GROUP_RECORD), name)


cdef bint consumer_find(const Stream* s, const Group* group, Key name, Consumer* consumer) noexcept nogil:
    return find_named(s, group_key(CONSUMER_RECORD, group.number), name, consumer, sizeof(Consumer))


cdef bint consumer_put(Stream* s, const Group* group, Key name, const Consumer* consumer) noexcept nogil:
    cdef RecordKey by_number = consumer_key(NAME_RECORD, group.number, consumer.number)
    cdef Element element
    return put_named(s, group_key(CONSUMER_RECORD, group.number), name, consumer, sizeof(Consumer)) and (
        record_find(s, &by_number, &element) or record_put(s, &by_number, name.bytes, name.size))


cdef bint consumer_drop(Stream* s, const Group* group, Key name) noexcept nogil:
    """Remove a consumer and its pending entries."""
    cdef Consumer consumer
    cdef RecordKey held, pending, by_number
    cdef Element element
    cdef Walk w
    if not consumer_find(s, group, name, &consumer):
        return not s.call.full
    held = consumer_key(HELD_RECORD, group.number, consumer.number)
    records_seek(s, &held, &w)
    while record_at(&w, &held, &element):
        pending = pending_key(group.number, id_in(&element))
        if not drop(s, element.key) or not record_drop(s, &pending):
            return False
        records_seek(s, &held, &w)
    by_number = consumer_key(NAME_RECORD, group.number, consumer.number)
    return record_drop(s, &by_number) and drop_named(s, group_key(CONSUMER_RECORD, group.number), name)


# ------------------------------------------------------------------------------------------------------------ changing

cdef bint record_put(Stream* s, const RecordKey* key, const void* value, uint32_t size) noexcept nogil:
    cdef Key stored
    stored.bytes = <const char*>value
    stored.size = size
    return put(s, bytes_of(key), stored)


cdef bint record_drop(Stream* s, const RecordKey* key) noexcept nogil:
    return drop(s, bytes_of(key))


cdef bint records_drop(Stream* s, const RecordKey* prefix, uint64_t count) noexcept nogil:
    cdef bint done = changed(s.call, drop_range(&s.call.store.head, s.call.database, s.key, records_below(s, prefix), count))
    s.item = find_key(s.call, s.key)
    return done


cdef bint head_put(Stream* s) noexcept nogil:
    cdef RecordKey key = kind_key(HEAD_RECORD)
    return record_put(s, &key, &s.head, sizeof(StreamHead))


cdef bint entry_put(Stream* s, Id id, const Key* fields, uint32_t count) noexcept nogil:
    cdef RecordKey key = entry_key(id)
    cdef Vec[char] value
    cdef uint64_t size = number_bytes(count)
    cdef uint32_t i
    cdef bint done
    memset(&value, 0, sizeof(value))
    for i in range(count):
        size += number_bytes(fields[i].size) + fields[i].size
    # A script can name one long string so often that the sum exceeds 32 bits.
    if not changed(s.call, may_have(&s.call.store.head, s.call.database, size, 0) and value.reserve(size)):
        return False
    put_number(&value, count)
    for i in range(count):
        put_bytes(&value, fields[i])
    done = changed(s.call, not value.failed) and record_put(s, &key, value.data, <uint32_t>value.size)
    value.release()
    return done


# ------------------------------------------------------------------------------------------------------------- pending

cdef bint pending_find(const Stream* s, uint64_t group, Id id, Pending* pending) noexcept nogil:
    cdef RecordKey key = pending_key(group, id)
    cdef Element element
    if not record_find(s, &key, &element):
        return False
    memcpy(pending, element.value.bytes, sizeof(Pending))
    return True


cdef bint pending_put(Stream* s, uint64_t group, Id id, const Pending* pending) noexcept nogil:
    cdef RecordKey key = pending_key(group, id), held
    cdef Pending before
    cdef bint there = pending_find(s, group, id, &before)
    if there and before.consumer != pending.consumer:
        held = held_key(group, before.consumer, id)
        if not record_drop(s, &held):
            return False
        there = False
    held = held_key(group, pending.consumer, id)
    return record_put(s, &key, pending, sizeof(Pending)) and (there or record_put(s, &held, b"", 0))


cdef bint pending_drop(Stream* s, uint64_t group, Id id) noexcept nogil:
    cdef RecordKey key = pending_key(group, id), held
    cdef Pending pending
    if not pending_find(s, group, id, &pending):
        return False
    held = held_key(group, pending.consumer, id)
    return record_drop(s, &key) and record_drop(s, &held)


cdef bint consumer_seen(Stream* s, Key group_name, Group* group, Key name, Consumer* consumer) noexcept nogil:
    if not consumer_find(s, group, name, consumer):
        consumer.number = group.consumers
        group.consumers += 1
        if not group_put(s, group_name, group):
            return False
        announce(s.call, NOTIFY_STREAM, b"xgroup-createconsumer", s.call.database, s.key)
    consumer.seen_ms = s.call.now_ms
    return consumer_put(s, group, name, consumer)


cdef void reply_entry(Call* c, const Element* element) noexcept nogil:
    cdef Reader r
    cdef uint64_t count
    r.at = element.value.bytes
    r.end = r.at + element.value.size
    r.bad = False
    count = take_number(&r)
    reply_array(c, 2)
    reply_id(c, id_in(element))
    reply_array(c, count)
    while count and not c.lost:
        reply_bulk(c, take_bytes(&r))
        count -= 1
