"""Converts streams to and from Redis's RDB encoding."""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport date_to_time, time_to_date
from tenure._store.state.compiled cimport Element, ElementWalk, walk_next
from tenure._store.tree.compiled cimport Key, Reader, byteswap64, decode_bytes, decode_varint

cdef enum:
    ENTRIES_PER_NODE = 100
    ENTRY_FLAG_DELETED = 1
    ENTRY_FLAG_SAME_FIELDS = 2


# ------------------------------------------------------------------------------------------------------------- writing

cdef void write_id_bytes(RdbWriter* w, StreamId id) noexcept nogil:
    cdef uint64_t numbers[2]
    numbers[0] = byteswap64(id.ms)
    numbers[1] = byteswap64(id.sequence)
    write_bytes(w, numbers, sizeof(numbers))


cdef void write_id(RdbWriter* w, StreamId id) noexcept nogil:
    write_length(w, id.ms)
    write_length(w, id.sequence)


cdef uint32_t write_entry(RdbWriter* node, StreamId first, const Element* element) noexcept nogil:
    """Append a stream entry to a node. Returns the number of listpack elements written."""
    cdef StreamId id = record_id(element)
    cdef uint64_t count, _i
    cdef Reader fields
    fields.at = element.value.bytes
    fields.end = fields.at + element.value.size
    fields.failed = False
    count = decode_varint(&fields)
    listpack_put_number(node, 0)
    listpack_put_number(node, <int64_t>(id.ms - first.ms))
    listpack_put_number(node, <int64_t>(id.sequence - first.sequence))
    listpack_put_number(node, <int64_t>count // 2)
    for _i in range(count):
        listpack_put(node, decode_bytes(&fields))
    listpack_put_number(node, <int64_t>count + 4)
    return <uint32_t>count + 5


cdef void write_node(RdbWriter* w, ElementWalk* walk, uint64_t count) noexcept nogil:
    cdef RecordKey prefix = kind_key(ENTRY_RECORD)
    cdef uint32_t elements = 4
    cdef Element element
    cdef RdbWriter node
    cdef Key bytes
    cdef uint64_t _i
    cdef StreamId first
    memset(&node, 0, sizeof(node))
    record_at(walk, &prefix, &element)
    first = record_id(&element)
    listpack_put_number(&node, <int64_t>count)
    listpack_put_number(&node, 0)
    listpack_put_number(&node, 0)
    listpack_put_number(&node, 0)
    for _i in range(count):
        record_at(walk, &prefix, &element)
        elements += write_entry(&node, first, &element)
        walk_next(walk)
    listpack_end(&node, elements)
    write_length(w, 16)
    write_id_bytes(w, first)
    bytes.bytes = node.bytes.data
    bytes.size = <uint32_t>node.bytes.size
    write_string(w, bytes)
    w.out_of_memory = w.out_of_memory or node.out_of_memory
    node.bytes.release()


cdef void write_pending_entries(RdbWriter* w, const Stream* s, RecordKey prefix, bint full) noexcept nogil:
    cdef Element element
    cdef PendingEntry pending
    cdef ElementWalk walk
    cdef int64_t date_ms
    write_length(w, records_count(s, &prefix))
    records_seek(s, &prefix, &walk)
    while record_at(&walk, &prefix, &element):
        write_id_bytes(w, record_id(&element))
        if full:
            memcpy(&pending, element.value.bytes, sizeof(PendingEntry))
            date_ms = time_to_date(s.call, pending.delivered_ms)
            write_bytes(w, &date_ms, 8)
            write_length(w, <uint64_t>pending.delivery_count)
        walk_next(&walk)


cdef void write_consumers(RdbWriter* w, const Stream* s, const ConsumerGroup* group) noexcept nogil:
    cdef RecordKey prefix = group_key(CONSUMER_RECORD, group.number)
    cdef Consumer consumer
    cdef Element element
    cdef ElementWalk walk
    cdef int64_t date_ms
    write_length(w, records_count(s, &prefix))
    records_seek(s, &prefix, &walk)
    while record_at(&walk, &prefix, &element):
        memcpy(&consumer, element.value.bytes, sizeof(Consumer))
        write_string(w, record_name(&element))
        date_ms = time_to_date(s.call, consumer.seen_ms)
        write_bytes(w, &date_ms, 8)
        write_pending_entries(w, s, consumer_key(CONSUMER_PENDING_RECORD, group.number, consumer.number), False)
        walk_next(&walk)


cdef void write_stream_dump(RdbWriter* w, const Stream* s) noexcept nogil:
    cdef RecordKey prefix = kind_key(ENTRY_RECORD)
    cdef uint64_t count = entries_count(s), left = count
    cdef Element element
    cdef ConsumerGroup group
    cdef ElementWalk walk
    write_length(w, (count + ENTRIES_PER_NODE - 1) // ENTRIES_PER_NODE)
    records_seek(s, &prefix, &walk)
    while left:
        write_node(w, &walk, min(left, <uint64_t>ENTRIES_PER_NODE))
        left -= min(left, <uint64_t>ENTRIES_PER_NODE)
    write_length(w, count)
    write_id(w, s.head.last_id)
    write_id(w, record_id(&element) if entry_at_end(s, False, &element) else make_stream_id(0, 0))
    write_id(w, s.head.max_deleted_id)
    write_length(w, s.head.entries_added)
    prefix = kind_key(GROUP_RECORD)
    write_length(w, records_count(s, &prefix))
    records_seek(s, &prefix, &walk)
    while record_at(&walk, &prefix, &element):
        memcpy(&group, element.value.bytes, sizeof(ConsumerGroup))
        write_string(w, record_name(&element))
        write_id(w, group.last_delivered_id)
        write_length(w, <uint64_t>group.entries_read)
        write_pending_entries(w, s, group_key(PENDING_RECORD, group.number), True)
        write_consumers(w, s, &group)
        walk_next(&walk)


# ------------------------------------------------------------------------------------------------------------- reading

cdef StreamId read_id_bytes(RdbReader* r) noexcept nogil:
    cdef uint64_t ms = byteswap64(read_little_endian(r, 8))
    return make_stream_id(ms, byteswap64(read_little_endian(r, 8)))


cdef StreamId read_id(RdbReader* r) noexcept nogil:
    cdef uint64_t ms = read_length(r)
    return make_stream_id(ms, read_length(r))


cdef bint read_listpack_items(RdbReader* node, Vec[ListpackItem]* items, uint64_t count) noexcept nogil:
    cdef ListpackItem item
    while count:
        if not listpack_next(node, &item) or not items.push(item):
            node.failed = True
            return False
        count -= 1
    return True


cdef bint read_entry(
        RdbReader* node, Stream* s, StreamId id, Vec[ListpackItem]* shared, Vec[ListpackItem]* own, Vec[Key]* fields,
        bint applies) noexcept nogil:
    cdef int64_t flags = listpack_next_number(node), count
    cdef bint same = (flags & ENTRY_FLAG_SAME_FIELDS) != 0
    cdef uint64_t i
    id.ms += <uint64_t>listpack_next_number(node)
    id.sequence += <uint64_t>listpack_next_number(node)
    own.clear()
    fields.clear()
    count = <int64_t>shared.size if same else 2 * min(listpack_next_number(node), <int64_t>1 << 30)
    if count < 0 or not read_listpack_items(node, own, <uint64_t>count):
        node.failed = True
        return True
    listpack_next_number(node)  # the entry's element count, needed only for reading backwards
    if node.failed or flags & ENTRY_FLAG_DELETED or not applies:
        return True
    for i in range(own.size):   # `own` no longer grows, so pointers into its items stay valid
        if (same and not fields.push(listpack_bytes(&shared.data[i]))) or not fields.push(listpack_bytes(&own.data[i])):
            s.call.store_full = True
            return False
    return entry_put(s, id, fields.data, <uint32_t>fields.size)


cdef bint read_node(RdbReader* r, Stream* s, bint applies) noexcept nogil:
    cdef Key first = read_string(r), bytes = read_string(r)
    cdef Vec[ListpackItem] shared, own
    cdef Vec[Key] fields
    cdef RdbReader node, id
    cdef int64_t count
    cdef bint fits = True
    cdef StreamId begin
    id.at = <const unsigned char*>first.bytes
    id.end = id.at + first.size
    id.failed = first.size != 16
    begin = read_id_bytes(&id)
    memset(&shared, 0, sizeof(shared))
    memset(&own, 0, sizeof(own))
    memset(&fields, 0, sizeof(fields))
    listpack_begin(&node, bytes)
    count = listpack_next_number(&node)
    count += listpack_next_number(&node)
    read_listpack_items(&node, &shared, <uint64_t>max(listpack_next_number(&node), <int64_t>0))
    listpack_next_number(&node)
    while fits and count > 0 and not node.failed:
        fits = read_entry(&node, s, begin, &shared, &own, &fields, applies)
        count -= 1
    r.failed = r.failed or node.failed or id.failed
    shared.release()
    own.release()
    fields.release()
    return fits


cdef struct Delivery:
    StreamId id
    PendingEntry pending


cdef Delivery* find_delivery(const Vec[Delivery]* all, StreamId id) noexcept nogil:
    """Find the pending entry with this id, or return null. `all` is sorted by id."""
    cdef size_t low = 0, high = all.size, middle
    while low < high:
        middle = (low + high) // 2
        if id_compare(all.data[middle].id, id) < 0:
            low = middle + 1
        else:
            high = middle
    return &all.data[low] if low < all.size and id_compare(all.data[low].id, id) == 0 else NULL


cdef bint read_consumer(
        RdbReader* r, Stream* s, ConsumerGroup* group, const Vec[Delivery]* all, RdbType kind, bint applies) noexcept nogil:
    cdef Key name = read_string(r)
    cdef Consumer consumer
    cdef Delivery* delivery
    cdef uint64_t count
    consumer.number = group.consumers_created
    consumer.seen_ms = date_to_time(s.call, <int64_t>read_little_endian(r, 8))
    if kind >= VALUE_STREAM_3:
        read_little_endian(r, 8)  # the consumer's active time, which is not stored
    group.consumers_created += 1
    count = read_length(r)
    if applies and not consumer_put(s, group, name, &consumer):
        return False
    while count and not r.failed:
        delivery = find_delivery(all, read_id_bytes(r))
        if delivery == NULL:
            r.failed = True
            break
        delivery.pending.consumer = consumer.number
        if applies and not pending_put(s, group.number, delivery.id, &delivery.pending):
            return False
        count -= 1
    return True


cdef void read_deliveries(RdbReader* r, const Stream* s, Vec[Delivery]* all) noexcept nogil:
    cdef uint64_t count = read_length(r)
    cdef Delivery one
    while count and not r.failed:
        one.id = read_id_bytes(r)
        one.pending.delivered_ms = date_to_time(s.call, <int64_t>read_little_endian(r, 8))
        one.pending.delivery_count = <int64_t>read_length(r)
        one.pending.consumer = 0
        r.failed = r.failed or not all.push(one)
        count -= 1


cdef bint read_group(RdbReader* r, Stream* s, RdbType kind, bint applies) noexcept nogil:
    cdef Key name = read_string(r)
    cdef Vec[Delivery] all
    cdef ConsumerGroup group
    cdef uint64_t count
    cdef bint fits = True
    memset(&all, 0, sizeof(all))
    memset(&group, 0, sizeof(group))
    group.last_delivered_id = read_id(r)
    group.entries_read = <int64_t>read_length(r) if kind != VALUE_STREAM else -1
    group.number = <uint32_t>s.head.groups_created
    s.head.groups_created += 1
    read_deliveries(r, s, &all)
    count = read_length(r)
    while fits and count and not r.failed:
        fits = read_consumer(r, s, &group, &all, kind, applies)
        count -= 1
    if fits and kind >= VALUE_STREAM_5 and read_length(r) != 0:
        r.failed = True         # pending entries without a consumer (XNACK), which the store cannot represent
    all.release()
    return fits and (not applies or group_put(s, name, &group))


cdef void skip_producers(RdbReader* r) noexcept nogil:
    """Skip the XADD IDMP state: two settings, the recent messages of each producer, and two counters."""
    cdef uint64_t producers, messages
    read_length(r)
    read_length(r)
    producers = read_length(r)
    while producers and not r.failed:
        read_string(r)
        messages = read_length(r)
        while messages and not r.failed:
            read_string(r)
            read_id(r)
            messages -= 1
        producers -= 1
    read_length(r)
    read_length(r)


cdef bint read_stream_dump(RdbReader* r, Stream* s, RdbType kind, bint applies) noexcept nogil:
    cdef uint64_t count = read_length(r)
    cdef Element top
    cdef bint fits = True
    memset(&s.head, 0, sizeof(s.head))
    while fits and count and not r.failed:
        fits = read_node(r, s, applies)
        count -= 1
    s.head.entries_added = read_length(r)
    s.head.last_id = read_id(r)
    if kind != VALUE_STREAM:
        read_id(r)              # the first entry's id
        s.head.max_deleted_id = read_id(r)
        s.head.entries_added = read_length(r)
    if applies and entry_at_end(s, True, &top) and id_compare(record_id(&top), s.head.last_id) > 0:
        s.head.last_id = record_id(&top)  # new entries must follow all others, whatever the dump says
    count = read_length(r)
    while fits and count and not r.failed:
        fits = read_group(r, s, kind, applies)
        count -= 1
    if fits and kind >= VALUE_STREAM_4:
        skip_producers(r)
    return fits and (not applies or stream_head_put(s))
