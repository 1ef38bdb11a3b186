"""DUMP and RESTORE: values in the serialisation format of Redis (`rdb.pxd`)."""

from libc.math cimport isnan
from libc.stdint cimport INT32_MAX, INT64_MAX, UINT64_MAX, int64_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport (
    FLAG_COMPOUND, FLAG_DENY_OOM, FLAG_READ, FLAG_SHORT_REPLY, FLAG_WRITE, GROUP_GENERIC, Call, date_to_time, declare,
    find_key, format_redis_integer, is_keyword, parse_float, parse_integer_or_reply, record_write_result, reply_bulk,
    reply_error, reply_nil, reply_ok, reply_syntax_error, time_to_date,
)
from tenure._redis.encodings.compiled cimport (
    FIRST_VALKEY_VERSION, FOOTER_BYTES, PAYLOAD_VERSION, TTL_HASH_VERSION, VALUE_HASH, VALUE_HASH_PACKED, VALUE_INTSET,
    VALUE_LIST, VALUE_LIST_PACKED, VALUE_SET, VALUE_SET_PACKED, VALUE_STREAM, VALUE_STREAM_2, VALUE_STREAM_3,
    VALUE_STREAM_4, VALUE_STREAM_5, VALUE_STRING, VALUE_TTL_HASH, VALUE_TTL_HASH_PACKED, VALUE_VALKEY_TTL_HASH, VALUE_ZSET,
    VALUE_ZSET_PACKED, ListpackItem, RdbReader, RdbType, RdbWriter, Stream, checksum, listpack_begin, listpack_bytes,
    listpack_next, listpack_next_number, member_of, payload_version, put_scored_member, rdb_reader_init, rdb_reader_release,
    read_length, read_little_endian, read_stream_dump, read_string, score_of, stream_open, write_bytes, write_length,
    write_stream_dump, write_string,
)
from tenure._store.state.compiled cimport (
    MAX_FREQUENCY, NEVER, TYPE_HASH, TYPE_LIST, TYPE_SET, TYPE_SORTED_SET, TYPE_STREAM, TYPE_STRING, Element, ElementWalk,
    drain_read_log, drop_key, elements_count, field_expiry, member_expiry, put_element, put_string, set_expiry,
    set_field_expiry, usage_hash, usage_set, value_bytes, walk_element, walk_first, walk_next, walk_select,
)
from tenure._store.tree.compiled cimport Item, Key


# ------------------------------------------------------------------------------------------------------------- writing

cdef RdbType rdb_type_for(uint32_t type) noexcept nogil:
    if type == TYPE_STRING:
        return VALUE_STRING
    if type == TYPE_LIST:
        return VALUE_LIST
    if type == TYPE_SET:
        return VALUE_SET
    if type == TYPE_HASH:
        return VALUE_HASH
    return VALUE_ZSET if type == TYPE_SORTED_SET else VALUE_STREAM_2


cdef void write_elements(RdbWriter* w, Call* c, const Item* item) noexcept nogil:
    cdef Element element
    cdef double score
    cdef ElementWalk walk
    write_length(w, elements_count(c.base, item))
    walk_first(&walk, c.base, item)
    while walk_element(&walk, &element):
        if item.type == TYPE_SORTED_SET:
            score = score_of(&element)
            write_string(w, member_of(&element))
            write_bytes(w, &score, 8)
        elif item.type == TYPE_LIST:
            write_string(w, element.value)
        else:
            write_string(w, element.key)
            if item.type == TYPE_HASH:
                write_string(w, element.value)
        walk_next(&walk)


cdef int64_t first_live_expiry_ms(const Call* c, const LiveFields* live) noexcept nogil:
    cdef Element member
    cdef ElementWalk walk
    walk_select(&walk, c.base, live.expiries, live.expired_count)
    return member_expiry(&member) if walk_element(&walk, &member) else NEVER


cdef void write_live_fields(RdbWriter* w, Call* c, const LiveFields* live, int64_t first_ms) noexcept nogil:
    """Write the unexpired fields of a hash.

    If any has a TTL, the earliest expiry date comes first. Each field is then preceded by its expiry minus the earliest plus
    one, or by 0 if it has no TTL.
    """
    cdef int64_t date_ms = time_to_date(c, first_ms), expiry_ms
    cdef Vec[Element] fields = list_live_fields(c, live)
    cdef size_t i
    if first_ms != NEVER:
        write_bytes(w, &date_ms, 8)
    write_length(w, fields.size)
    for i in range(fields.size):
        if first_ms != NEVER:
            expiry_ms = field_expiry(c.base, live.expiries, fields.data[i].key)
            write_length(w, 0 if expiry_ms == NEVER else <uint64_t>(expiry_ms - first_ms) + 1)
        write_string(w, fields.data[i].key)
        write_string(w, fields.data[i].value)
    fields.release()


cdef void dump(Call* c) noexcept nogil:
    cdef Item* item = find_key(c, c.arguments[1])
    cdef LiveFields live = find_live_fields(c, item if item != NULL and item.type == TYPE_HASH else NULL)
    cdef int64_t first_ms = NEVER if live.expiries == NULL else first_live_expiry_ms(c, &live)
    cdef uint32_t version = PAYLOAD_VERSION if first_ms == NEVER else TTL_HASH_VERSION
    cdef uint64_t sum_
    cdef RdbWriter w
    cdef Stream s
    cdef Key bytes
    cdef char kind
    if item == NULL:
        reply_nil(c)
        return
    memset(&w, 0, sizeof(w))
    kind = <char>(rdb_type_for(item.type) if first_ms == NEVER else VALUE_TTL_HASH)
    write_bytes(&w, &kind, 1)
    if live.expiries != NULL:
        write_live_fields(&w, c, &live, first_ms)
    elif item.type == TYPE_STRING:
        write_string(&w, value_bytes(c.base, item))
    elif item.type == TYPE_STREAM:
        stream_open(&s, c, c.arguments[1])
        write_stream_dump(&w, &s)
    else:
        write_elements(&w, c, item)
    write_bytes(&w, &version, 2)
    sum_ = checksum(w.bytes.data, w.bytes.size)
    write_bytes(&w, &sum_, 8)
    bytes.bytes = w.bytes.data
    bytes.size = <uint32_t>w.bytes.size
    c.out_of_memory = c.out_of_memory or w.out_of_memory
    reply_bulk(c, bytes)
    w.bytes.release()


# ------------------------------------------------------------------------------------------------------------- reading

cdef struct RestoreState:
    # A value is read twice: once to validate it, and once to store it.
    Call* call
    Key key
    bint should_store
    uint64_t count              # the number of elements read so far


cdef bint restore_element(RestoreState* t, uint32_t type, Key one, Key value) noexcept nogil:
    """Count an element, and store it in the second pass. Returns False if the store is full."""
    t.count += 1
    if not t.should_store:
        return True
    if type == TYPE_LIST:
        return push_list_element(t.call, t.key, False, one)
    return record_write_result(t.call, put_element(&t.call.store.head, t.call.database, t.key, type, one, value))


cdef bint restore_scored_member(RdbReader* r, RestoreState* t, Key member, double score) noexcept nogil:
    t.count += 1
    r.failed = r.failed or isnan(score)
    return not t.should_store or put_scored_member(t.call, t.key, member, score)


cdef bint restore_field_with_ttl(RdbReader* r, RestoreState* t, Key field, Key value, uint64_t date_ms) noexcept nogil:
    """Restore a hash field that expires at `date_ms` (0: no TTL). A field that has already expired is skipped."""
    cdef Call* c = t.call
    cdef int64_t expiry_ms = date_to_time(c, <int64_t>date_ms) if date_ms else NEVER
    r.failed = r.failed or date_ms > <uint64_t>max_field_expiry_date()
    if r.failed or (date_ms and expiry_ms <= c.now_ms):
        t.count += 1
        return True
    return restore_element(t, TYPE_HASH, field, value) and (
        not t.should_store or record_write_result(c, set_field_expiry(&c.store.head, c.database, t.key, field, expiry_ms)))


cdef bint read_hash_with_ttls(RdbReader* r, RestoreState* t, RdbType kind) noexcept nogil:
    """Read a hash whose fields have TTLs.

    Redis puts the expiry before the field, as `write_live_fields` does. Valkey puts it after the value, with -1 for no TTL.
    """
    cdef uint64_t first_ms = read_little_endian(r, 8) if kind == VALUE_TTL_HASH else 0, count = read_length(r), date_ms = 0
    cdef bint fits = True
    cdef Key field, value
    while fits and count and not r.failed:
        if kind == VALUE_TTL_HASH:
            date_ms = read_length(r)
            date_ms = first_ms + date_ms - 1 if date_ms else 0
        field = read_string(r)
        value = read_string(r)
        if kind == VALUE_VALKEY_TTL_HASH:
            date_ms = read_little_endian(r, 8)
        fits = restore_field_with_ttl(r, t, field, value, 0 if date_ms == UINT64_MAX else date_ms)
        count -= 1
    return fits


cdef bint read_plain_collection(RdbReader* r, RestoreState* t, RdbType kind) noexcept nogil:
    """Read a collection that is encoded as a count followed by its elements."""
    cdef uint64_t count = read_length(r), bits
    cdef bint fits = True
    cdef double score
    cdef Key one
    while fits and count and not r.failed:
        one = read_string(r)
        if kind == VALUE_ZSET:
            bits = read_little_endian(r, 8)
            memcpy(&score, &bits, 8)
            fits = restore_scored_member(r, t, one, score)
        elif kind == VALUE_HASH:
            fits = restore_element(t, TYPE_HASH, one, read_string(r))
        else:
            fits = restore_element(t, TYPE_LIST if kind == VALUE_LIST else TYPE_SET, one, Key(b"", 0))
        count -= 1
    return fits


cdef bint read_intset(RdbReader* r, RestoreState* t) noexcept nogil:
    cdef Key bytes = read_string(r), one
    cdef uint32_t width, count
    cdef bint fits = True
    cdef char text[24]
    cdef RdbReader all
    rdb_reader_init(&all, bytes)
    width = <uint32_t>read_little_endian(&all, 4)
    count = <uint32_t>read_little_endian(&all, 4)
    all.failed = all.failed or (width != 2 and width != 4 and width != 8)
    one.bytes = text
    while fits and count and not all.failed:
        one.size = (
            format_redis_integer(<int64_t>(read_little_endian(&all, width) << (64 - 8 * width)) >> (64 - 8 * width), text)
        )
        fits = all.failed or restore_element(t, TYPE_SET, one, Key(b"", 0))
        count -= 1
    r.failed = r.failed or all.failed
    return fits


cdef bint read_listpack(RdbReader* r, RestoreState* t, RdbType kind) noexcept nogil:
    cdef Key bytes = read_string(r), one
    cdef ListpackItem item, other
    cdef bint fits = True
    cdef double score = 0
    cdef RdbReader all
    listpack_begin(&all, bytes)
    while fits and listpack_next(&all, &item):
        one = listpack_bytes(&item)
        if kind == VALUE_LIST_PACKED or kind == VALUE_SET_PACKED:
            fits = restore_element(t, TYPE_LIST if kind == VALUE_LIST_PACKED else TYPE_SET, one, Key(b"", 0))
        elif not listpack_next(&all, &other):
            all.failed = True
        elif kind == VALUE_HASH_PACKED:
            fits = restore_element(t, TYPE_HASH, one, listpack_bytes(&other))
        elif kind == VALUE_TTL_HASH_PACKED:
            fits = restore_field_with_ttl(&all, t, one, listpack_bytes(&other), <uint64_t>listpack_next_number(&all))
        elif parse_float(listpack_bytes(&other), &score):
            fits = restore_scored_member(r, t, one, score)
        else:
            all.failed = True
    r.failed = r.failed or all.failed
    return fits


cdef bint read_list_nodes(RdbReader* r, RestoreState* t) noexcept nogil:
    cdef uint64_t count = read_length(r), form
    cdef bint fits = True
    while fits and count and not r.failed:
        form = read_length(r)
        if form == 1:           # a plain node, which holds one large element
            fits = restore_element(t, TYPE_LIST, read_string(r), Key(b"", 0))
        elif form == 2:
            fits = read_listpack(r, t, VALUE_LIST_PACKED)
        else:
            r.failed = True
        count -= 1
    return fits


cdef bint read_value(RdbReader* r, RestoreState* t) noexcept nogil:
    cdef uint64_t first_byte = read_little_endian(r, 1)
    if first_byte > VALUE_STREAM_5:     # a larger byte is outside the range of the enum `RdbType`
        r.failed = True
        return True
    cdef RdbType kind = <RdbType>first_byte
    cdef Stream s
    cdef Key value
    if kind == VALUE_STRING:
        t.count = 1
        value = read_string(r)
        return r.failed or not t.should_store or record_write_result(
            t.call, put_string(&t.call.store.head, t.call.database, t.key, NEVER, value))
    if kind == VALUE_LIST or kind == VALUE_SET or kind == VALUE_HASH or kind == VALUE_ZSET:
        return read_plain_collection(r, t, kind)
    if kind == VALUE_TTL_HASH or kind == VALUE_VALKEY_TTL_HASH:
        return read_hash_with_ttls(r, t, kind)
    if kind == VALUE_TTL_HASH_PACKED:
        read_little_endian(r, 8)  # the earliest expiry date, which is not needed
        return read_listpack(r, t, kind)
    if kind == VALUE_INTSET:
        return read_intset(r, t)
    if kind == VALUE_LIST_PACKED:
        return read_list_nodes(r, t)
    if kind == VALUE_HASH_PACKED or kind == VALUE_ZSET_PACKED or kind == VALUE_SET_PACKED:
        return read_listpack(r, t, kind)
    if kind in (VALUE_STREAM, VALUE_STREAM_2, VALUE_STREAM_3, VALUE_STREAM_4, VALUE_STREAM_5):
        t.count = 1
        memset(&s, 0, sizeof(s))
        s.call = t.call
        s.key = t.key
        return read_stream_dump(r, &s, kind, t.should_store)
    r.failed = True
    return True


cdef bint read_payload(Call* c, Key value, bint applies) noexcept nogil:
    """Validate the value, and with `applies` store it. Returns False if the value is corrupt or the store is full."""
    cdef RestoreState t
    cdef RdbReader r
    cdef bint done
    memset(&t, 0, sizeof(t))
    t.call = c
    t.key = c.arguments[1]
    t.should_store = applies
    rdb_reader_init(&r, value)
    r.max_string_bytes = c.store.head.max_value_size
    done = read_value(&r, &t) and not r.failed and r.at == r.end and t.count != 0
    c.store.head.rejected_size = max(c.store.head.rejected_size, r.rejected_size)
    rdb_reader_release(&r)
    return done


cdef struct RestoreOptions:
    bint replace
    bint absolute_ttl           # ABSTTL
    int64_t ttl_ms
    int64_t idle_s              # IDLETIME; -1 if not given
    int64_t frequency           # FREQ; -1 if not given


cdef bint parse_access_stat(Call* c, Key argument, int64_t most, const char* invalid, int64_t* value) noexcept nogil:
    if not parse_integer_or_reply(c, argument, value):
        return False
    if not 0 <= value[0] <= most:
        reply_error(c, invalid)
        return False
    return True


cdef void restore_access_stats(Call* c, const RestoreOptions* o) noexcept nogil:
    """Apply IDLETIME or FREQ to the key. Access statistics are not replicated, so only this leader has the new value."""
    if c.store.usage.databases >> c.database & 1 and (o.frequency if c.store.usage.by_frequency else o.idle_s) >= 0:
        drain_read_log(c.store, c.now_ms)
        usage_set(
            &c.store.usage, usage_hash(c.database, c.arguments[1]), min(max(o.idle_s, <int64_t>0), <int64_t>INT32_MAX) * 1000,
            <uint32_t>max(o.frequency, <int64_t>0))


cdef bint parse_restore_options(Call* c, RestoreOptions* o) noexcept nogil:
    cdef uint32_t i = 4
    o[0] = RestoreOptions(False, False, 0, -1, -1)
    while i < c.count:
        if is_keyword(c.arguments[i], b"replace"):
            o.replace = True
        elif is_keyword(c.arguments[i], b"absttl"):
            o.absolute_ttl = True
        elif is_keyword(c.arguments[i], b"idletime") and i + 1 < c.count and o.frequency < 0:
            i += 1
            if not parse_access_stat(c, c.arguments[i], INT64_MAX, b"ERR Invalid IDLETIME value, must be >= 0", &o.idle_s):
                return False
        elif is_keyword(c.arguments[i], b"freq") and i + 1 < c.count and o.idle_s < 0:
            i += 1
            if not parse_access_stat(
                    c, c.arguments[i], MAX_FREQUENCY, b"ERR Invalid FREQ value, must be >= 0 and <= 255", &o.frequency):
                return False
        else:
            reply_syntax_error(c)
            return False
        i += 1
    return True


cdef inline bint is_hash_with_ttls(RdbType kind) noexcept nogil:
    return kind in (VALUE_TTL_HASH, VALUE_TTL_HASH_PACKED, VALUE_VALKEY_TTL_HASH)


cdef bint is_valid_payload(Key payload) noexcept nogil:
    """Whether the checksum is valid and the type byte is understood. Redis and Valkey number their newer types differently."""
    cdef int version = payload_version(payload)
    if version < 0 or payload.size == FOOTER_BYTES:
        return False
    if payload.bytes[0] == VALUE_VALKEY_TTL_HASH:
        return version >= FIRST_VALKEY_VERSION
    return version < FIRST_VALKEY_VERSION or <unsigned char>payload.bytes[0] <= VALUE_STREAM_3


cdef void restore(Call* c) noexcept nogil:
    cdef Key payload = c.arguments[3]
    cdef RestoreOptions o
    if not parse_restore_options(c, &o):
        return
    if not o.replace and find_key(c, c.arguments[1]) != NULL:
        reply_error(c, b"BUSYKEY Target key name already exists.")
        return
    if not parse_integer_or_reply(c, c.arguments[2], &o.ttl_ms):
        return
    if o.ttl_ms < 0:
        reply_error(c, b"ERR Invalid TTL value, must be >= 0")
        return
    if not is_valid_payload(payload):
        reply_error(c, b"ERR DUMP payload version or checksum are wrong")
        return
    payload.size -= FOOTER_BYTES
    if not read_payload(c, payload, False):
        if c.store.head.rejected_size:
            c.store_full = True
        else:
            reply_error(c, b"ERR Bad data format")
        return
    if is_hash_with_ttls(<RdbType>payload.bytes[0]) and not check_field_ttl_support(c):
        return
    if o.ttl_ms:
        o.ttl_ms = max(date_to_time(c, o.ttl_ms), <int64_t>1) if o.absolute_ttl else o.ttl_ms + c.now_ms
    if not record_write_result(c, drop_key(&c.store.head, c.database, c.arguments[1])):
        return
    if o.ttl_ms and o.ttl_ms <= c.now_ms:
        reply_ok(c)
    elif read_payload(c, payload, True) and record_write_result(
            c, set_expiry(&c.store.head, c.database, c.arguments[1], o.ttl_ms if o.ttl_ms else NEVER)):
        restore_access_stats(c, &o)
        reply_ok(c)
    else:
        c.store_full = True


declare(b"dump", dump, 2, FLAG_READ, 1, 1, 1, GROUP_GENERIC, b"2.6.0", b"Serialises a value for RESTORE.")
declare(b"restore", restore, -4, FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_GENERIC,
        b"2.6.0", b"Creates a key from the output of DUMP.")
