"""The string commands, including counters."""

from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t, uint32_t, uint64_t
from libc.string cimport memset

from tenure._redis.compiled cimport (
    FLAG_COMPOUND, FLAG_DENY_OOM, FLAG_FAST, FLAG_LINEAR, FLAG_READ, FLAG_SHORT_REPLY, FLAG_WRITE, GROUP_STRING, Call,
    declare, emit_event, find_key, find_typed, format_redis_integer, is_keyword, parse_integer, parse_integer_or_reply,
    peek_key, read_typed, record_write_result, reply_array, reply_bulk, reply_error, reply_integer, reply_nil,
    reply_not_an_integer, reply_ok, reply_syntax_error, reply_wrong_arity, string_or_empty,
)
from tenure._redis.encodings.floats cimport FLOAT_BYTES, add_floats
from tenure._store.state.compiled cimport (
    NEVER, NOTIFY_GENERIC, NOTIFY_STRING, TYPE_STRING, drop_key, expiry_of, put_string, set_expiry, splice_string,
)
from tenure._store.tree.compiled cimport Item, Key, keys_equal


cdef bint reply_string_value(Call* c, Key key) noexcept nogil:
    """Reply with the key's string, or nil. For a key of another type, reply WRONGTYPE and return False."""
    cdef bint refused
    cdef Item* item = read_typed(c, key, TYPE_STRING, &refused)
    if refused:
        return False
    if item == NULL:
        reply_nil(c)
    else:
        reply_bulk(c, string_or_empty(c, item))
    return True


cdef void get(Call* c) noexcept nogil:
    reply_string_value(c, c.arguments[1])


cdef struct SetOptions:
    bint nx
    bint xx
    uint32_t ifeq_position      # IFEQ: the position of the argument that the value must equal; 0 if none
    bint get
    bint keep_ttl               # KEEPTTL
    bint persist
    ExpiryOption expiry         # the expiry option, whose value is the argument at `expiry_position`
    uint32_t expiry_position


cdef bint parse_set_options(Call* c, uint32_t i, bint sets, SetOptions* o) noexcept nogil:
    """Parse the options of SET and GETEX. As in Redis, syntax errors are reported before an invalid time."""
    cdef Key word
    memset(o, 0, sizeof(SetOptions))
    while i < c.count:
        word = c.arguments[i]
        if sets and is_keyword(word, b"nx") and not o.xx and not o.ifeq_position:
            o.nx = True
        elif sets and is_keyword(word, b"xx") and not o.nx and not o.ifeq_position:
            o.xx = True
        elif sets and is_keyword(word, b"ifeq") and not o.nx and not o.xx and not o.ifeq_position and i + 1 < c.count:
            i += 1
            o.ifeq_position = i
        elif sets and is_keyword(word, b"get"):
            o.get = True
        elif sets and is_keyword(word, b"keepttl") and o.expiry == EXPIRY_NONE:
            o.keep_ttl = True
        elif not sets and is_keyword(word, b"persist") and o.expiry == EXPIRY_NONE:
            o.persist = True
        elif expiry_option(word) != EXPIRY_NONE and (o.expiry == EXPIRY_NONE or o.expiry == expiry_option(word)) and (
                not o.keep_ttl and not o.persist and i + 1 < c.count):
            o.expiry = expiry_option(word)
            i += 1
            o.expiry_position = i
        else:
            reply_syntax_error(c)
            return False
        i += 1
    return True


cdef void set_(Call* c) noexcept nogil:
    cdef SetOptions o
    cdef bint refused = False
    cdef int64_t expiry_ms = NEVER
    cdef Item* item
    if not parse_set_options(c, 3, True, &o) or (
            o.expiry != EXPIRY_NONE and not parse_expiry_argument(c, o.expiry, c.arguments[o.expiry_position], &expiry_ms)):
        return
    if o.get or o.ifeq_position:
        item = read_typed(c, c.arguments[1], TYPE_STRING, &refused)
    else:       # a write counts as an access already, so the lookup counts only with NX, which leaves an existing key unwritten
        item = find_key(c, c.arguments[1]) if o.nx else peek_key(c, c.arguments[1])
    if refused:
        return
    if o.get and item != NULL:
        reply_bulk(c, string_or_empty(c, item))
    elif o.get:
        reply_nil(c)
    if (o.nx and item != NULL) or (o.xx and item == NULL) or (
            o.ifeq_position and (item == NULL or not keys_equal(string_or_empty(c, item), c.arguments[o.ifeq_position]))):
        if not o.get:
            reply_nil(c)
        return
    if o.keep_ttl and item != NULL:
        expiry_ms = expiry_of(item)
    if not record_write_result(c, put_string(&c.store.head, c.database, c.arguments[1], expiry_ms, c.arguments[2])):
        return
    if o.keep_ttl and item != NULL:
        emit_event(c, NOTIFY_STRING, b"set", c.database, c.arguments[1])    # the TTL is unchanged, so no `expire` event
    if not o.get:
        reply_ok(c)


cdef void set_with_ttl(Call* c, ExpiryOption word) noexcept nogil:
    cdef int64_t expiry_ms
    if parse_expiry_argument(c, word, c.arguments[2], &expiry_ms) and record_write_result(
            c, put_string(&c.store.head, c.database, c.arguments[1], expiry_ms, c.arguments[3])):
        reply_ok(c)


cdef void setex(Call* c) noexcept nogil:
    set_with_ttl(c, EXPIRY_EX)


cdef void psetex(Call* c) noexcept nogil:
    set_with_ttl(c, EXPIRY_PX)


cdef void setnx(Call* c) noexcept nogil:
    if find_key(c, c.arguments[1]) != NULL:
        reply_integer(c, 0)
    elif record_write_result(c, put_string(&c.store.head, c.database, c.arguments[1], NEVER, c.arguments[2])):
        reply_integer(c, 1)


cdef void getset(Call* c) noexcept nogil:
    if reply_string_value(c, c.arguments[1]):
        record_write_result(c, put_string(&c.store.head, c.database, c.arguments[1], NEVER, c.arguments[2]))


cdef void getdel(Call* c) noexcept nogil:
    if reply_string_value(c, c.arguments[1]):
        record_write_result(c, drop_key(&c.store.head, c.database, c.arguments[1]))


cdef void getex(Call* c) noexcept nogil:
    cdef SetOptions o
    cdef bint refused
    cdef int64_t expiry_ms = NEVER
    cdef Item* item
    if not parse_set_options(c, 2, False, &o):
        return
    item = read_typed(c, c.arguments[1], TYPE_STRING, &refused)
    if refused:
        return
    if item == NULL:
        reply_nil(c)
        return
    if o.expiry != EXPIRY_NONE and not parse_expiry_argument(c, o.expiry, c.arguments[o.expiry_position], &expiry_ms):
        return
    reply_bulk(c, string_or_empty(c, item))
    if o.expiry == EXPIRY_NONE:
        if (o.persist and expiry_of(item) != NEVER
                and record_write_result(c, set_expiry(&c.store.head, c.database, c.arguments[1], NEVER))):
            emit_event(c, NOTIFY_GENERIC, b"persist", c.database, c.arguments[1])
    else:
        expire_at(c, c.arguments[1], expiry_ms)


cdef void mget(Call* c) noexcept nogil:
    cdef Item* item
    cdef uint32_t i
    reply_array(c, c.count - 1)
    for i in range(1, c.count):
        item = find_key(c, c.arguments[i])
        if item == NULL or item.type != TYPE_STRING:
            reply_nil(c)
        else:
            reply_bulk(c, string_or_empty(c, item))


cdef bint check_pair_count(Call* c) noexcept nogil:
    if c.count % 2:
        return True
    reply_wrong_arity(c)
    return False


cdef bint put_pairs(Call* c) noexcept nogil:
    cdef uint32_t i
    for i in range(1, c.count, 2):
        if not record_write_result(c, put_string(&c.store.head, c.database, c.arguments[i], NEVER, c.arguments[i + 1])):
            return False
    return True


cdef void mset(Call* c) noexcept nogil:
    if check_pair_count(c) and put_pairs(c):
        reply_ok(c)


cdef void msetnx(Call* c) noexcept nogil:
    cdef uint32_t i
    if not check_pair_count(c):
        return
    for i in range(1, c.count, 2):
        if find_key(c, c.arguments[i]) != NULL:
            reply_integer(c, 0)
            return
    if put_pairs(c):
        reply_integer(c, 1)


cdef void append(Call* c) noexcept nogil:
    cdef bint refused
    cdef Item* item = find_typed(c, c.arguments[1], TYPE_STRING, &refused)
    cdef uint64_t size = string_or_empty(c, item).size
    if not refused and record_write_result(
            c, splice_string(&c.store.head, c.database, c.arguments[1], size, 0, c.arguments[2])):
        reply_integer(c, <int64_t>(size + c.arguments[2].size))


cdef void strlen_(Call* c) noexcept nogil:
    cdef bint refused
    cdef Item* item = find_typed(c, c.arguments[1], TYPE_STRING, &refused)
    if not refused:
        reply_integer(c, string_or_empty(c, item).size)


cdef void getrange(Call* c) noexcept nogil:
    cdef int64_t begin, end, size
    cdef bint refused
    cdef Key value
    if not parse_integer_or_reply(c, c.arguments[2], &begin) or not parse_integer_or_reply(c, c.arguments[3], &end):
        return
    value = string_or_empty(c, find_typed(c, c.arguments[1], TYPE_STRING, &refused))
    if refused:
        return
    size = value.size
    if begin < 0 and end < 0 and begin > end:
        value.size = 0
    else:
        begin = max(begin + size if begin < 0 else begin, <int64_t>0)
        end = min(max(end + size if end < 0 else end, <int64_t>0), size - 1)
        value.size = <uint32_t>(end - begin + 1) if begin <= end and size else 0
        value.bytes += begin if value.size else 0
    reply_bulk(c, value)


cdef void setrange(Call* c) noexcept nogil:
    cdef int64_t at
    cdef bint refused
    cdef Item* item
    cdef uint64_t size
    cdef Key bytes = c.arguments[3]
    if not parse_integer_or_reply(c, c.arguments[2], &at):
        return
    if at < 0:
        reply_error(c, b"ERR offset is out of range")
        return
    item = find_typed(c, c.arguments[1], TYPE_STRING, &refused)
    if refused:
        return
    size = string_or_empty(c, item).size
    if bytes.size == 0:
        reply_integer(c, <int64_t>size)
    elif record_write_result(
            c, splice_string(&c.store.head, c.database, c.arguments[1], <uint64_t>at, bytes.size, bytes)):
        reply_integer(c, <int64_t>max(size, <uint64_t>at + bytes.size))


# ------------------------------------------------------------------------------------------------------------ numbers

cdef bint increment_key(Call* c, Key key, int64_t by, int64_t* total, int64_t* expiry_ms) noexcept nogil:
    """Add `by` to the integer at `key`, and set `total`. Returns False after an error, or if the store is full.

    On entry, `expiry_ms` is the expiry for a key that has none. On return, it is the key's expiry.
    """
    cdef char text[32]
    cdef bint refused
    cdef Item* item = find_typed(c, key, TYPE_STRING, &refused)
    cdef int64_t value = 0
    cdef Key encoded
    if refused:
        return False
    if item != NULL and not parse_integer(string_or_empty(c, item), &value):
        reply_not_an_integer(c)
        return False
    if (by < 0 and value < INT64_MIN - by) or (by > 0 and value > INT64_MAX - by):
        reply_error(c, b"ERR increment or decrement would overflow")
        return False
    total[0] = value + by
    if item != NULL and expiry_of(item) != NEVER:
        expiry_ms[0] = expiry_of(item)
    encoded.bytes = text
    encoded.size = format_redis_integer(total[0], text)
    return record_write_result(c, put_string(&c.store.head, c.database, key, expiry_ms[0], encoded))


cdef void run_incrby(Call* c, int64_t by) noexcept nogil:
    cdef int64_t total = 0, expiry_ms = NEVER
    if increment_key(c, c.arguments[1], by, &total, &expiry_ms):
        reply_integer(c, total)


cdef void tenure_count(Call* c) noexcept nogil:
    """TENURE.COUNT key amount milliseconds [...] -> for each key its sum and remaining TTL, or an error."""
    cdef int64_t by = 0, total = 0, expiry_ms = NEVER
    cdef uint32_t i
    if c.count % 3 != 1:
        reply_wrong_arity(c)
        return
    reply_array(c, c.count // 3)
    for i in range(1, c.count, 3):
        if (
            not parse_integer_or_reply(c, c.arguments[i + 1], &by)
            or not parse_expiry_argument(c, EXPIRY_PX, c.arguments[i + 2], &expiry_ms)
        ):
            continue
        if increment_key(c, c.arguments[i], by, &total, &expiry_ms):
            reply_array(c, 2)
            reply_integer(c, total)
            reply_integer(c, expiry_ms - c.now_ms)
        elif c.store_full:
            return


cdef void incr(Call* c) noexcept nogil:
    run_incrby(c, 1)


cdef void decr(Call* c) noexcept nogil:
    run_incrby(c, -1)


cdef void incrby(Call* c) noexcept nogil:
    cdef int64_t by
    if parse_integer_or_reply(c, c.arguments[2], &by):
        run_incrby(c, by)


cdef void decrby(Call* c) noexcept nogil:
    cdef int64_t by
    if not parse_integer_or_reply(c, c.arguments[2], &by):
        return
    if by == INT64_MIN:
        reply_error(c, b"ERR decrement would overflow")
    else:
        run_incrby(c, -by)


cdef void incrbyfloat(Call* c) noexcept nogil:
    cdef char text[FLOAT_BYTES]
    cdef bint refused
    cdef Item* item = find_typed(c, c.arguments[1], TYPE_STRING, &refused)
    cdef Key value = string_or_empty(c, item), encoded
    cdef int size
    if refused:
        return
    size = 0 if item != NULL and value.size == 0 else add_floats(
        value.bytes, value.size, c.arguments[2].bytes, c.arguments[2].size, text)
    if size <= 0:
        reply_error(c, b"ERR value is not a valid float" if size == 0 else b"ERR increment would produce NaN or Infinity")
        return
    encoded.bytes = text
    encoded.size = <uint32_t>size
    if record_write_result(
            c, put_string(&c.store.head, c.database, c.arguments[1], expiry_of(item) if item != NULL else NEVER, encoded)):
        reply_bulk(c, encoded)


declare(b"append", append, 3, FLAG_WRITE | FLAG_DENY_OOM | FLAG_FAST | FLAG_SHORT_REPLY | FLAG_LINEAR, 1, 1, 1, GROUP_STRING,
        b"2.0.0", b"Appends to a string.")
declare(b"decr", decr, 2, FLAG_WRITE | FLAG_DENY_OOM | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_STRING, b"1.0.0",
        b"Subtracts one from an integer.")
declare(b"decrby", decrby, 3, FLAG_WRITE | FLAG_DENY_OOM | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_STRING, b"1.0.0",
        b"Subtracts from an integer.")
declare(b"get", get, 2, FLAG_READ | FLAG_FAST, 1, 1, 1, GROUP_STRING, b"1.0.0", b"Returns a string.")
declare(b"getdel", getdel, 2, FLAG_WRITE | FLAG_FAST, 1, 1, 1, GROUP_STRING, b"6.2.0",
        b"Returns a string and deletes its key.")
declare(b"getex", getex, -2, FLAG_WRITE | FLAG_FAST, 1, 1, 1, GROUP_STRING, b"6.2.0",
        b"Returns a string and sets its TTL.")
declare(b"getrange", getrange, 4, FLAG_READ, 1, 1, 1, GROUP_STRING, b"2.4.0", b"Returns a part of a string.")
declare(b"getset", getset, 3, FLAG_WRITE | FLAG_DENY_OOM | FLAG_FAST, 1, 1, 1, GROUP_STRING, b"1.0.0",
        b"Sets a string and returns the old one.")
declare(b"incr", incr, 2, FLAG_WRITE | FLAG_DENY_OOM | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_STRING, b"1.0.0",
        b"Adds one to an integer.")
declare(b"incrby", incrby, 3, FLAG_WRITE | FLAG_DENY_OOM | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_STRING, b"1.0.0",
        b"Adds to an integer.")
declare(b"incrbyfloat", incrbyfloat, 3, FLAG_WRITE | FLAG_DENY_OOM | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_STRING,
        b"2.6.0", b"Adds to a number.")
declare(b"mget", mget, -2, FLAG_READ | FLAG_FAST, 1, -1, 1, GROUP_STRING, b"1.0.0", b"Returns several strings atomically.")
declare(b"mset", mset, -3, FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND | FLAG_SHORT_REPLY, 1, -1, 2, GROUP_STRING, b"1.0.1",
        b"Sets several strings at once.")
declare(b"msetnx", msetnx, -3, FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND | FLAG_SHORT_REPLY, 1, -1, 2, GROUP_STRING, b"1.0.1",
        b"Sets several strings if none of their keys exists.")
declare(b"psetex", psetex, 4, FLAG_WRITE | FLAG_DENY_OOM | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_STRING, b"2.6.0",
        b"Sets a string and its TTL in milliseconds.")
declare(b"set", set_, -3, FLAG_WRITE | FLAG_DENY_OOM, 1, 1, 1, GROUP_STRING, b"1.0.0", b"Sets a string.")
declare(b"setex", setex, 4, FLAG_WRITE | FLAG_DENY_OOM | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_STRING, b"2.0.0",
        b"Sets a string and its TTL in seconds.")
declare(b"setnx", setnx, 3, FLAG_WRITE | FLAG_DENY_OOM | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_STRING, b"1.0.0",
        b"Sets a string if its key does not exist.")
declare(b"setrange", setrange, 4, FLAG_WRITE | FLAG_DENY_OOM | FLAG_SHORT_REPLY | FLAG_LINEAR, 1, 1, 1, GROUP_STRING, b"2.2.0",
        b"Overwrites a part of a string.")
declare(b"strlen", strlen_, 2, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_STRING, b"2.2.0",
        b"Returns the length of a string.")
declare(b"substr", getrange, 4, FLAG_READ, 1, 1, 1, GROUP_STRING, b"1.0.0",
        b"Returns a part of a string; GETRANGE by its old name.")
declare(b"tenure.count", tenure_count, -4, FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND | FLAG_SHORT_REPLY, 1, -1, 3,
        GROUP_STRING, b"7.0.0", b"Adds to integers, and gives a TTL to those without one.")
