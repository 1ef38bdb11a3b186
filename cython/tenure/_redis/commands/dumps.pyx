"""DUMP and RESTORE: values in the serialisation format of Redis (`rdb.pxd`)."""

from libc.math cimport isnan
from libc.stdint cimport INT32_MAX, INT64_MAX, UINT64_MAX, int64_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport (
    FLAG_GROWS, FLAG_MANY, FLAG_READ, FLAG_SHORT_REPLY, FLAG_WRITE, GROUP_GENERIC, Call, changed, date_of_time, declare,
    encode_integer, find_key, is_word, parse_float, reply_bulk, reply_error, reply_nil, reply_ok, reply_syntax, take_integer,
    time_of_date,
)
from tenure._redis.encodings.compiled cimport (
    FIRST_VALKEY_VERSION, FOOT_BYTES, PAYLOAD_VERSION, TIMED_HASH_VERSION, VALUE_HASH, VALUE_HASH_PACKED, VALUE_INTEGERS,
    VALUE_LIST, VALUE_LIST_PACKED, VALUE_SCORES, VALUE_SCORES_PACKED, VALUE_SET, VALUE_SET_PACKED, VALUE_STREAM,
    VALUE_STREAM_2, VALUE_STREAM_3, VALUE_STREAM_4, VALUE_STREAM_5, VALUE_STRING, VALUE_TIMED_HASH, VALUE_TIMED_HASH_PACKED,
    VALUE_VALKEY_TIMED_HASH, ListpackItem, Reading, Stream, Value, Writing, checksum, listpack_begin, listpack_bytes,
    listpack_next, listpack_number, member_of, payload_version, put_scored, read_length, read_little, read_stream_dump,
    read_string, reading_begin, reading_release, score_of, stream_open, stream_write, write_bytes, write_length,
    write_string,
)
from tenure._store.state.compiled cimport (
    MAX_FREQUENCY, NEVER, TYPE_HASH, TYPE_LIST, TYPE_SET, TYPE_SORTED_SET, TYPE_STREAM, TYPE_STRING, Element, Walk, drop_key,
    elements_count, end_of_member, field_end, put_element, put_string, set_end, set_field_end, take_reads, use_hash,
    uses_set, value_bytes, walk_element, walk_first, walk_next, walk_select,
)
from tenure._store.tree.compiled cimport Item, Key


# ------------------------------------------------------------------------------------------------------------- writing

cdef Value kind_of(uint32_t type) noexcept nogil:
    if type == TYPE_STRING:
        return VALUE_STRING
    if type == TYPE_LIST:
        return VALUE_LIST
    if type == TYPE_SET:
        return VALUE_SET
    if type == TYPE_HASH:
        return VALUE_HASH
    return VALUE_SCORES if type == TYPE_SORTED_SET else VALUE_STREAM_2


cdef void write_elements(Writing* w, Call* c, const Item* item) noexcept nogil:
    cdef Element element
    cdef double score
    cdef Walk walk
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
    cdef Walk walk
    walk_select(&walk, c.base, live.ends, live.expired)
    return end_of_member(&member) if walk_element(&walk, &member) else NEVER


cdef void write_live_fields(Writing* w, Call* c, const LiveFields* live, int64_t first_ms) noexcept nogil:
    """Write the unexpired fields of a hash.

    If any has a TTL, the earliest expiry date comes first. Each field is then preceded by its expiry minus the earliest plus
    one, or by 0 if it has no TTL.
    """
    cdef int64_t date_ms = date_of_time(c, first_ms), end_ms
    cdef Vec[Element] fields = list_live_fields(c, live)
    cdef size_t i
    if first_ms != NEVER:
        write_bytes(w, &date_ms, 8)
    write_length(w, fields.size)
    for i in range(fields.size):
        if first_ms != NEVER:
            end_ms = field_end(c.base, live.ends, fields.data[i].key)
            write_length(w, 0 if end_ms == NEVER else <uint64_t>(end_ms - first_ms) + 1)
        write_string(w, fields.data[i].key)
        write_string(w, fields.data[i].value)
    fields.release()


cdef void dump(Call* c) noexcept nogil:
    cdef Item* item = find_key(c, c.arguments[1])
    cdef LiveFields live = live_fields_of(c, item if item != NULL and item.type == TYPE_HASH else NULL)
    cdef int64_t first_ms = NEVER if live.ends == NULL else first_live_expiry_ms(c, &live)
    cdef uint32_t version = PAYLOAD_VERSION if first_ms == NEVER else TIMED_HASH_VERSION
    cdef uint64_t sum_
    cdef Writing w
    cdef Stream s
    cdef Key bytes
    cdef char kind
    if item == NULL:
        reply_nil(c)
        return
    memset(&w, 0, sizeof(w))
    kind = <char>(kind_of(item.type) if first_ms == NEVER else VALUE_TIMED_HASH)
    write_bytes(&w, &kind, 1)
    if live.ends != NULL:
        write_live_fields(&w, c, &live, first_ms)
    elif item.type == TYPE_STRING:
        write_string(&w, value_bytes(c.base, item))
    elif item.type == TYPE_STREAM:
        stream_open(&s, c, c.arguments[1])
        stream_write(&w, &s)
    else:
        write_elements(&w, c, item)
    write_bytes(&w, &version, 2)
    sum_ = checksum(w.bytes.data, w.bytes.size)
    write_bytes(&w, &sum_, 8)
    bytes.bytes = w.bytes.data
    bytes.size = <uint32_t>w.bytes.size
    c.lost = c.lost or w.lost
    reply_bulk(c, bytes)
    w.bytes.release()


# ------------------------------------------------------------------------------------------------------------- reading

cdef struct Restoring:
    # A value is read twice: once to validate it, and once to store it.
    Call* call
    Key key
    bint applies
    uint64_t count              # the number of elements read so far


cdef bint put_one(Restoring* t, uint32_t type, Key one, Key value) noexcept nogil:
    """Count an element, and store it in the second pass. Returns False if the store is full."""
    t.count += 1
    if not t.applies:
        return True
    if type == TYPE_LIST:
        return push_one(t.call, t.key, False, one)
    return changed(t.call, put_element(&t.call.store.head, t.call.database, t.key, type, one, value))


cdef bint put_score(Reading* r, Restoring* t, Key member, double score) noexcept nogil:
    t.count += 1
    r.bad = r.bad or isnan(score)
    return not t.applies or put_scored(t.call, t.key, member, score)


cdef bint put_timed_field(Reading* r, Restoring* t, Key field, Key value, uint64_t date_ms) noexcept nogil:
    """Restore a hash field that expires at `date_ms` (0: no TTL). A field that has already expired is skipped."""
    cdef Call* c = t.call
    cdef int64_t end_ms = time_of_date(c, <int64_t>date_ms) if date_ms else NEVER
    r.bad = r.bad or date_ms > <uint64_t>latest_field_date()
    if r.bad or (date_ms and end_ms <= c.now_ms):
        t.count += 1
        return True
    return put_one(t, TYPE_HASH, field, value) and (
        not t.applies or changed(c, set_field_end(&c.store.head, c.database, t.key, field, end_ms)))


cdef bint read_timed_hash(Reading* r, Restoring* t, Value kind) noexcept nogil:
    """Read a hash whose fields have TTLs.

    Redis puts the expiry before the field, as `write_live_fields` does. Valkey puts it after the value, with -1 for no TTL.
    """
    cdef uint64_t first_ms = read_little(r, 8) if kind == VALUE_TIMED_HASH else 0, count = read_length(r), date_ms = 0
    cdef bint fits = True
    cdef Key field, value
    while fits and count and not r.bad:
        if kind == VALUE_TIMED_HASH:
            date_ms = read_length(r)
            date_ms = first_ms + date_ms - 1 if date_ms else 0
        field = read_string(r)
        value = read_string(r)
        if kind == VALUE_VALKEY_TIMED_HASH:
            date_ms = read_little(r, 8)
        fits = put_timed_field(r, t, field, value, 0 if date_ms == UINT64_MAX else date_ms)
        count -= 1
    return fits


cdef bint read_plain(Reading* r, Restoring* t, Value kind) noexcept nogil:
    """Read a collection that is encoded as a count followed by its elements."""
    cdef uint64_t count = read_length(r), bits
    cdef bint fits = True
    cdef double score
    cdef Key one
    while fits and count and not r.bad:
        one = read_string(r)
        if kind == VALUE_SCORES:
            bits = read_little(r, 8)
            memcpy(&score, &bits, 8)
            fits = put_score(r, t, one, score)
        elif kind == VALUE_HASH:
            fits = put_one(t, TYPE_HASH, one, read_string(r))
        else:
            fits = put_one(t, TYPE_LIST if kind == VALUE_LIST else TYPE_SET, one, Key(b"", 0))
        count -= 1
    return fits


cdef bint read_integers(Reading* r, Restoring* t) noexcept nogil:
    cdef Key bytes = read_string(r), one
    cdef uint32_t width, count
    cdef bint fits = True
    cdef char text[24]
    cdef Reading all
    reading_begin(&all, bytes)
    width = <uint32_t>read_little(&all, 4)
    count = <uint32_t>read_little(&all, 4)
    all.bad = all.bad or (width != 2 and width != 4 and width != 8)
    one.bytes = text
    while fits and count and not all.bad:
        one.size = encode_integer(<int64_t>(read_little(&all, width) << (64 - 8 * width)) >> (64 - 8 * width), text)
        fits = all.bad or put_one(t, TYPE_SET, one, Key(b"", 0))
        count -= 1
    r.bad = r.bad or all.bad
    return fits


cdef bint read_listpack(Reading* r, Restoring* t, Value kind) noexcept nogil:
    cdef Key bytes = read_string(r), one
    cdef ListpackItem item, other
    cdef bint fits = True
    cdef double score = 0
    cdef Reading all
    listpack_begin(&all, bytes)
    while fits and listpack_next(&all, &item):
        one = listpack_bytes(&item)
        if kind == VALUE_LIST_PACKED or kind == VALUE_SET_PACKED:
            fits = put_one(t, TYPE_LIST if kind == VALUE_LIST_PACKED else TYPE_SET, one, Key(b"", 0))
        elif not listpack_next(&all, &other):
            all.bad = True
        elif kind == VALUE_HASH_PACKED:
            fits = put_one(t, TYPE_HASH, one, listpack_bytes(&other))
        elif kind == VALUE_TIMED_HASH_PACKED:
            fits = put_timed_field(&all, t, one, listpack_bytes(&other), <uint64_t>listpack_number(&all))
        elif parse_float(listpack_bytes(&other), &score):
            fits = put_score(r, t, one, score)
        else:
            all.bad = True
    r.bad = r.bad or all.bad
    return fits


cdef bint read_list_nodes(Reading* r, Restoring* t) noexcept nogil:
    cdef uint64_t count = read_length(r), form
    cdef bint fits = True
    while fits and count and not r.bad:
        form = read_length(r)
        if form == 1:           # a plain node, which holds one large element
            fits = put_one(t, TYPE_LIST, read_string(r), Key(b"", 0))
        elif form == 2:
            fits = read_listpack(r, t, VALUE_LIST_PACKED)
        else:
            r.bad = True
        count -= 1
    return fits


cdef bint read_value(Reading* r, Restoring* t) noexcept nogil:
    cdef uint64_t first_byte = read_little(r, 1)
    if first_byte > VALUE_STREAM_5:     # a larger byte is outside the range of the enum `Value`
        r.bad = True
        return True
    cdef Value kind = <Value>first_byte
    cdef Stream s
    cdef Key value
    if kind == VALUE_STRING:
        t.count = 1
        value = read_string(r)
        return r.bad or not t.applies or changed(
            t.call, put_string(&t.call.store.head, t.call.database, t.key, NEVER, value))
    if kind == VALUE_LIST or kind == VALUE_SET or kind == VALUE_HASH or kind == VALUE_SCORES:
        return read_plain(r, t, kind)
    if kind == VALUE_TIMED_HASH or kind == VALUE_VALKEY_TIMED_HASH:
        return read_timed_hash(r, t, kind)
    if kind == VALUE_TIMED_HASH_PACKED:
        read_little(r, 8)       # the earliest expiry date, which is not needed
        return read_listpack(r, t, kind)
    if kind == VALUE_INTEGERS:
        return read_integers(r, t)
    if kind == VALUE_LIST_PACKED:
        return read_list_nodes(r, t)
    if kind == VALUE_HASH_PACKED or kind == VALUE_SCORES_PACKED or kind == VALUE_SET_PACKED:
        return read_listpack(r, t, kind)
    if kind in (VALUE_STREAM, VALUE_STREAM_2, VALUE_STREAM_3, VALUE_STREAM_4, VALUE_STREAM_5):
        t.count = 1
        memset(&s, 0, sizeof(s))
        s.call = t.call
        s.key = t.key
        return read_stream_dump(r, &s, kind, t.applies)
    r.bad = True
    return True


cdef bint read_all(Call* c, Key value, bint applies) noexcept nogil:
    """Validate the value, and with `applies` store it. Returns False if the value is corrupt or the store is full."""
    cdef Restoring t
    cdef Reading r
    cdef bint done
    memset(&t, 0, sizeof(t))
    t.call = c
    t.key = c.arguments[1]
    t.applies = applies
    reading_begin(&r, value)
    r.most = c.store.head.max_value_size
    done = read_value(&r, &t) and not r.bad and r.at == r.end and t.count != 0
    c.store.head.too_large = max(c.store.head.too_large, r.too_large)
    reading_release(&r)
    return done


cdef struct RestoreOptions:
    bint replaces
    bint absolute               # ABSTTL
    int64_t ttl_ms
    int64_t idle_s              # IDLETIME; -1 if not given
    int64_t frequency           # FREQ; -1 if not given


cdef bint take_use(Call* c, Key argument, int64_t most, const char* invalid, int64_t* value) noexcept nogil:
    if not take_integer(c, argument, value):
        return False
    if not 0 <= value[0] <= most:
        reply_error(c, invalid)
        return False
    return True


cdef void restore_use(Call* c, const RestoreOptions* o) noexcept nogil:
    """Apply IDLETIME or FREQ to the key. Access statistics are not replicated, so only this leader has the new value."""
    if c.store.uses.databases >> c.database & 1 and (o.frequency if c.store.uses.by_frequency else o.idle_s) >= 0:
        take_reads(c.store, c.now_ms)
        uses_set(
            &c.store.uses, use_hash(c.database, c.arguments[1]), min(max(o.idle_s, <int64_t>0), <int64_t>INT32_MAX) * 1000,
            <uint32_t>max(o.frequency, <int64_t>0))


cdef bint take_restore_options(Call* c, RestoreOptions* o) noexcept nogil:
    cdef uint32_t i = 4
    o[0] = RestoreOptions(False, False, 0, -1, -1)
    while i < c.count:
        if is_word(c.arguments[i], b"replace"):
            o.replaces = True
        elif is_word(c.arguments[i], b"absttl"):
            o.absolute = True
        elif is_word(c.arguments[i], b"idletime") and i + 1 < c.count and o.frequency < 0:
            i += 1
            if not take_use(c, c.arguments[i], INT64_MAX, b"ERR Invalid IDLETIME value, must be >= 0", &o.idle_s):
                return False
        elif is_word(c.arguments[i], b"freq") and i + 1 < c.count and o.idle_s < 0:
            i += 1
            if not take_use(c, c.arguments[i], MAX_FREQUENCY, b"ERR Invalid FREQ value, must be >= 0 and <= 255", &o.frequency):
                return False
        else:
            reply_syntax(c)
            return False
        i += 1
    return True


cdef inline bint is_timed_hash(Value kind) noexcept nogil:
    return kind in (VALUE_TIMED_HASH, VALUE_TIMED_HASH_PACKED, VALUE_VALKEY_TIMED_HASH)


cdef bint is_readable(Key payload) noexcept nogil:
    """Whether the checksum is valid and the type byte is understood. Redis and Valkey number their newer types differently."""
    cdef int version = payload_version(payload)
    if version < 0 or payload.size == FOOT_BYTES:
        return False
    if payload.bytes[0] == VALUE_VALKEY_TIMED_HASH:
        return version >= FIRST_VALKEY_VERSION
    return version < FIRST_VALKEY_VERSION or <unsigned char>payload.bytes[0] <= VALUE_STREAM_3


cdef void restore(Call* c) noexcept nogil:
    cdef Key payload = c.arguments[3]
    cdef RestoreOptions o
    if not take_restore_options(c, &o):
        return
    if not o.replaces and find_key(c, c.arguments[1]) != NULL:
        reply_error(c, b"BUSYKEY Target key name already exists.")
        return
    if not take_integer(c, c.arguments[2], &o.ttl_ms):
        return
    if o.ttl_ms < 0:
        reply_error(c, b"ERR Invalid TTL value, must be >= 0")
        return
    if not is_readable(payload):
        reply_error(c, b"ERR DUMP payload version or checksum are wrong")
        return
    payload.size -= FOOT_BYTES
    if not read_all(c, payload, False):
        if c.store.head.too_large:
            c.full = True
        else:
            reply_error(c, b"ERR Bad data format")
        return
    if is_timed_hash(<Value>payload.bytes[0]) and not may_expire_fields(c):
        return
    if o.ttl_ms:
        o.ttl_ms = max(time_of_date(c, o.ttl_ms), <int64_t>1) if o.absolute else o.ttl_ms + c.now_ms
    if not changed(c, drop_key(&c.store.head, c.database, c.arguments[1])):
        return
    if o.ttl_ms and o.ttl_ms <= c.now_ms:
        reply_ok(c)
    elif read_all(c, payload, True) and changed(
            c, set_end(&c.store.head, c.database, c.arguments[1], o.ttl_ms if o.ttl_ms else NEVER)):
        restore_use(c, &o)
        reply_ok(c)
    else:
        c.full = True


declare(b"dump", dump, 2, FLAG_READ, 1, 1, 1, GROUP_GENERIC, b"2.6.0", b"Serialises a value for RESTORE.")
declare(b"restore", restore, -4, FLAG_WRITE | FLAG_GROWS | FLAG_MANY | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_GENERIC, b"2.6.0",
        b"Creates a key from the output of DUMP.")
