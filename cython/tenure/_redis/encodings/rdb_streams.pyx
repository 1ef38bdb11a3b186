"""Converts streams to and from Redis's RDB encoding."""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport date_of_time, time_of_date
from tenure._store.state.compiled cimport Element, Walk, walk_next
from tenure._store.tree.compiled cimport Key, Reader, swapped64, take_bytes, take_number

cdef enum:
    NODE_ENTRIES = 100
    DELETED = 1
    SAME_FIELDS = 2


# ------------------------------------------------------------------------------------------------------------- writing

cdef void write_id_bytes(Writing* w, Id id) noexcept nogil:
    cdef uint64_t numbers[2]
    numbers[0] = swapped64(id.ms)
    numbers[1] = swapped64(id.sequence)
    write_bytes(w, numbers, sizeof(numbers))


cdef void write_id(Writing* w, Id id) noexcept nogil:
    write_length(w, id.ms)
    write_length(w, id.sequence)


cdef uint32_t write_entry(Writing* node, Id first, const Element* element) noexcept nogil:
    """Append a stream entry to a node. Returns the number of listpack elements written."""
    cdef Id id = id_in(element)
    cdef uint64_t count, _i
    cdef Reader fields
    fields.at = element.value.bytes
    fields.end = fields.at + element.value.size
    fields.bad = False
    count = take_number(&fields)
    listpack_put_number(node, 0)
    listpack_put_number(node, <int64_t>(id.ms - first.ms))
    listpack_put_number(node, <int64_t>(id.sequence - first.sequence))
    listpack_put_number(node, <int64_t>count // 2)
    for _i in range(count):
        listpack_put(node, take_bytes(&fields))
    listpack_put_number(node, <int64_t>count + 4)
    return <uint32_t>count + 5


cdef void write_node(Writing* w, Walk* walk, uint64_t count) noexcept nogil:
    cdef RecordKey prefix = kind_key(ENTRY_RECORD)
    cdef uint32_t elements = 4
    cdef Element element
    cdef Writing node
    cdef Key bytes
    cdef uint64_t _i
    cdef Id first
    memset(&node, 0, sizeof(node))
    record_at(walk, &prefix, &element)
    first = id_in(&element)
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
    w.lost = w.lost or node.lost
    node.bytes.release()


cdef void write_pending(Writing* w, const Stream* s, RecordKey prefix, bint full) noexcept nogil:
    cdef Element element
    cdef Pending pending
    cdef Walk walk
    cdef int64_t date_ms
    write_length(w, records_count(s, &prefix))
    records_seek(s, &prefix, &walk)
    while record_at(&walk, &prefix, &element):
        write_id_bytes(w, id_in(&element))
        if full:
            memcpy(&pending, element.value.bytes, sizeof(Pending))
            date_ms = date_of_time(s.call, pending.delivered_ms)
            write_bytes(w, &date_ms, 8)
            write_length(w, <uint64_t>pending.deliveries)
        walk_next(&walk)


cdef void write_consumers(Writing* w, const Stream* s, const Group* group) noexcept nogil:
    cdef RecordKey prefix = group_key(CONSUMER_RECORD, group.number)
    cdef Consumer consumer
    cdef Element element
    cdef Walk walk
    cdef int64_t date_ms
    write_length(w, records_count(s, &prefix))
    records_seek(s, &prefix, &walk)
    while record_at(&walk, &prefix, &element):
        memcpy(&consumer, element.value.bytes, sizeof(Consumer))
        write_string(w, name_in(&element))
        date_ms = date_of_time(s.call, consumer.seen_ms)
        write_bytes(w, &date_ms, 8)
        write_pending(w, s, consumer_key(HELD_RECORD, group.number, consumer.number), False)
        walk_next(&walk)


cdef void stream_write(Writing* w, const Stream* s) noexcept nogil:
    cdef RecordKey prefix = kind_key(ENTRY_RECORD)
    cdef uint64_t count = entries_count(s), left = count
    cdef Element element
    cdef Group group
    cdef Walk walk
    write_length(w, (count + NODE_ENTRIES - 1) // NODE_ENTRIES)
    records_seek(s, &prefix, &walk)
    while left:
        write_node(w, &walk, min(left, <uint64_t>NODE_ENTRIES))
        left -= min(left, <uint64_t>NODE_ENTRIES)
    write_length(w, count)
    write_id(w, s.head.last)
    write_id(w, id_in(&element) if entry_at_end(s, False, &element) else id_of(0, 0))
    write_id(w, s.head.deleted)
    write_length(w, s.head.added)
    prefix = kind_key(GROUP_RECORD)
    write_length(w, records_count(s, &prefix))
    records_seek(s, &prefix, &walk)
    while record_at(&walk, &prefix, &element):
        memcpy(&group, element.value.bytes, sizeof(Group))
        write_string(w, name_in(&element))
        write_id(w, group.last)
        write_length(w, <uint64_t>group.read)
        write_pending(w, s, group_key(PENDING_RECORD, group.number), True)
        write_consumers(w, s, &group)
        walk_next(&walk)


# ------------------------------------------------------------------------------------------------------------- reading

cdef Id read_id_bytes(Reading* r) noexcept nogil:
    cdef uint64_t ms = swapped64(read_little(r, 8))
    return id_of(ms, swapped64(read_little(r, 8)))


cdef Id read_id(Reading* r) noexcept nogil:
    cdef uint64_t ms = read_length(r)
    return id_of(ms, read_length(r))


cdef bint take_items(Reading* node, Vec[ListpackItem]* items, uint64_t count) noexcept nogil:
    cdef ListpackItem item
    while count:
        if not listpack_next(node, &item) or not items.push(item):
            node.bad = True
            return False
        count -= 1
    return True


cdef bint read_entry(
        Reading* node, Stream* s, Id id, Vec[ListpackItem]* shared, Vec[ListpackItem]* own, Vec[Key]* fields, bint applies) \
        noexcept nogil:
    cdef int64_t flags = listpack_number(node), count
    cdef bint same = (flags & SAME_FIELDS) != 0
    cdef uint64_t i
    id.ms += <uint64_t>listpack_number(node)
    id.sequence += <uint64_t>listpack_number(node)
    own.clear()
    fields.clear()
    count = <int64_t>shared.size if same else 2 * min(listpack_number(node), <int64_t>1 << 30)
    if count < 0 or not take_items(node, own, <uint64_t>count):
        node.bad = True
        return True
    listpack_number(node)       # the entry's element count, needed only for reading backwards
    if node.bad or flags & DELETED or not applies:
        return True
    for i in range(own.size):   # `own` no longer grows, so pointers into its items stay valid
        if (same and not fields.push(listpack_bytes(&shared.data[i]))) or not fields.push(listpack_bytes(&own.data[i])):
            s.call.full = True
            return False
    return entry_put(s, id, fields.data, <uint32_t>fields.size)


cdef bint read_node(Reading* r, Stream* s, bint applies) noexcept nogil:
    cdef Key first = read_string(r), bytes = read_string(r)
    cdef Vec[ListpackItem] shared, own
    cdef Vec[Key] fields
    cdef Reading node, id
    cdef int64_t count
    cdef bint fits = True
    cdef Id begin
    id.at = <const unsigned char*>first.bytes
    id.end = id.at + first.size
    id.bad = first.size != 16
    begin = read_id_bytes(&id)
    memset(&shared, 0, sizeof(shared))
    memset(&own, 0, sizeof(own))
    memset(&fields, 0, sizeof(fields))
    listpack_begin(&node, bytes)
    count = listpack_number(&node)
    count += listpack_number(&node)
    take_items(&node, &shared, <uint64_t>max(listpack_number(&node), <int64_t>0))
    listpack_number(&node)
    while fits and count > 0 and not node.bad:
        fits = read_entry(&node, s, begin, &shared, &own, &fields, applies)
        count -= 1
    r.bad = r.bad or node.bad or id.bad
    shared.release()
    own.release()
    fields.release()
    return fits


cdef struct Delivery:
    Id id
    Pending pending


cdef Delivery* delivery_of(const Vec[Delivery]* all, Id id) noexcept nogil:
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
        Reading* r, Stream* s, Group* group, const Vec[Delivery]* all, Value kind, bint applies) noexcept nogil:
    cdef Key name = read_string(r)
    cdef Consumer consumer
    cdef Delivery* delivery
    cdef uint64_t count
    consumer.number = group.consumers
    consumer.seen_ms = time_of_date(s.call, <int64_t>read_little(r, 8))
    if kind >= VALUE_STREAM_3:
        read_little(r, 8)       # the consumer's active time, which is not stored
    group.consumers += 1
    count = read_length(r)
    if applies and not consumer_put(s, group, name, &consumer):
        return False
    while count and not r.bad:
        delivery = delivery_of(all, read_id_bytes(r))
        if delivery == NULL:
            r.bad = True
            break
        delivery.pending.consumer = consumer.number
        if applies and not pending_put(s, group.number, delivery.id, &delivery.pending):
            return False
        count -= 1
    return True


cdef void read_deliveries(Reading* r, const Stream* s, Vec[Delivery]* all) noexcept nogil:
    cdef uint64_t count = read_length(r)
    cdef Delivery one
    while count and not r.bad:
        one.id = read_id_bytes(r)
        one.pending.delivered_ms = time_of_date(s.call, <int64_t>read_little(r, 8))
        one.pending.deliveries = <int64_t>read_length(r)
        one.pending.consumer = 0
        r.bad = r.bad or not all.push(one)
        count -= 1


cdef bint read_group(Reading* r, Stream* s, Value kind, bint applies) noexcept nogil:
    cdef Key name = read_string(r)
    cdef Vec[Delivery] all
    cdef Group group
    cdef uint64_t count
    cdef bint fits = True
    memset(&all, 0, sizeof(all))
    memset(&group, 0, sizeof(group))
    group.last = read_id(r)
    group.read = <int64_t>read_length(r) if kind != VALUE_STREAM else -1
    group.number = <uint32_t>s.head.groups
    s.head.groups += 1
    read_deliveries(r, s, &all)
    count = read_length(r)
    while fits and count and not r.bad:
        fits = read_consumer(r, s, &group, &all, kind, applies)
        count -= 1
    if fits and kind >= VALUE_STREAM_5 and read_length(r) != 0:
        r.bad = True            # pending entries without a consumer (XNACK), which the store cannot represent
    all.release()
    return fits and (not applies or group_put(s, name, &group))


cdef void skip_producers(Reading* r) noexcept nogil:
    """Skip the XADD IDMP state: two settings, the recent messages of each producer, and two counters."""
    cdef uint64_t producers, messages
    read_length(r)
    read_length(r)
    producers = read_length(r)
    while producers and not r.bad:
        read_string(r)
        messages = read_length(r)
        while messages and not r.bad:
            read_string(r)
            read_id(r)
            messages -= 1
        producers -= 1
    read_length(r)
    read_length(r)


cdef bint read_stream_dump(Reading* r, Stream* s, Value kind, bint applies) noexcept nogil:
    cdef uint64_t count = read_length(r)
    cdef Element top
    cdef bint fits = True
    memset(&s.head, 0, sizeof(s.head))
    while fits and count and not r.bad:
        fits = read_node(r, s, applies)
        count -= 1
    s.head.added = read_length(r)
    s.head.last = read_id(r)
    if kind != VALUE_STREAM:
        read_id(r)              # the first entry's id
        s.head.deleted = read_id(r)
        s.head.added = read_length(r)
    if applies and entry_at_end(s, True, &top) and id_compare(id_in(&top), s.head.last) > 0:
        s.head.last = id_in(&top)       # new entries must follow all others, whatever the dump says
    count = read_length(r)
    while fits and count and not r.bad:
        fits = read_group(r, s, kind, applies)
        count -= 1
    if fits and kind >= VALUE_STREAM_4:
        skip_producers(r)
    return fits and (not applies or head_put(s))
