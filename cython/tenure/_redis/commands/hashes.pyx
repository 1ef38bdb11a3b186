"""The hash commands. A hash is a collection whose elements have a field as key and the field's value as value."""

from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t, uint32_t

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport (
    FLAG_COMPOUND, FLAG_DENY_OOM, FLAG_FAST, FLAG_READ, FLAG_SHORT_REPLY, FLAG_WRITE, GROUP_HASH, Call, declare, find_typed,
    format_redis_integer, parse_integer, parse_integer_or_reply, record_write_result, reply_array, reply_bulk, reply_error,
    reply_integer, reply_map, reply_nil, reply_ok, reply_wrong_arity,
)
from tenure._redis.encodings.floats cimport FLOAT_BYTES, add_floats
from tenure._store.state.compiled cimport (
    NEVER, TYPE_HASH, Element, ElementWalk, field_expiries_find, put_element, set_field_expiry, walk_element, walk_first,
    walk_next,
)
from tenure._store.tree.compiled cimport Item, Key


cdef inline Item* find_hash(Call* c, bint* refused) noexcept nogil:
    return find_typed(c, c.arguments[1], TYPE_HASH, refused)


cdef inline bint put_field(Call* c, Key field, Key value) noexcept nogil:
    """Set a field, unless `store_full` is set: an expired field may then remain, and the value would inherit its TTL."""
    return (
        not c.store_full
        and record_write_result(c, put_element(&c.store.head, c.database, c.arguments[1], TYPE_HASH, field, value))
    )


cdef void hget(Call* c) noexcept nogil:
    cdef bint refused
    cdef Element element
    cdef Item* item = find_hash(c, &refused)
    if refused:
        return
    if peek_field(c, item, c.arguments[2], &element):
        reply_bulk(c, element.value)
    else:
        reply_nil(c)


cdef void hmget(Call* c) noexcept nogil:
    cdef bint refused
    cdef Element element
    cdef Item* item = find_hash(c, &refused)
    cdef uint32_t i
    if refused:
        return
    reply_array(c, c.count - 2)
    for i in range(2, c.count):
        if peek_field(c, item, c.arguments[i], &element):
            reply_bulk(c, element.value)
        else:
            reply_nil(c)


cdef bint put_fields(Call* c, int64_t* added) noexcept nogil:
    """Store the field-value pairs of HSET or HMSET, and remove the TTLs of those fields.

    Returns False after replying with an error, or if the store is full.
    """
    cdef bint refused
    cdef Element element
    cdef Item* item
    cdef uint32_t i
    if c.count % 2:
        reply_wrong_arity(c)
        return False
    item = find_hash(c, &refused)
    added[0] = 0
    if refused:
        return False
    cdef bint has_ttls = item != NULL and field_expiries_find(c.base, c.root, c.database, c.arguments[1]) != NULL
    for i in range(2, c.count, 2):
        added[0] += not find_field_for_write(c, item, c.arguments[i], &element)
        if not put_field(c, c.arguments[i], c.arguments[i + 1]):
            return False
        if has_ttls and not record_write_result(
                c, set_field_expiry(&c.store.head, c.database, c.arguments[1], c.arguments[i], NEVER)):
            return False
        item = find_hash(c, &refused)   # the hash may have moved
    return True


cdef void hset(Call* c) noexcept nogil:
    cdef int64_t added
    if put_fields(c, &added):
        reply_integer(c, added)


cdef void hmset(Call* c) noexcept nogil:
    cdef int64_t added
    if put_fields(c, &added):
        reply_ok(c)


cdef void hsetnx(Call* c) noexcept nogil:
    cdef bint refused
    cdef Element element
    cdef Item* item = find_hash(c, &refused)
    if refused:
        return
    if find_field_for_write(c, item, c.arguments[2], &element):
        reply_integer(c, 0)
    elif put_field(c, c.arguments[2], c.arguments[3]):
        reply_integer(c, 1)


cdef void hdel(Call* c) noexcept nogil:
    remove_elements(c, TYPE_HASH)


cdef void hexists(Call* c) noexcept nogil:
    cdef bint refused
    cdef Element element
    cdef Item* item = find_hash(c, &refused)
    if not refused:
        reply_integer(c, peek_field(c, item, c.arguments[2], &element))


cdef void hlen(Call* c) noexcept nogil:
    reply_elements_count(c, TYPE_HASH)


cdef void hstrlen(Call* c) noexcept nogil:
    cdef bint refused
    cdef Element element
    cdef Item* item = find_hash(c, &refused)
    if not refused:
        reply_integer(c, element.value.size if peek_field(c, item, c.arguments[2], &element) else 0)


cdef inline void reply_field(Call* c, const Element* field, bint keys, bint values) noexcept nogil:
    if keys:
        reply_bulk(c, field.key)
    if values:
        reply_bulk(c, field.value)


cdef void reply_all_fields(Call* c, bint keys, bint values) noexcept nogil:
    cdef bint refused
    cdef Vec[Element] fields
    cdef Element element
    cdef size_t i
    cdef ElementWalk w
    cdef const Item* item = find_hash(c, &refused)
    cdef LiveFields live = find_live_fields(c, <const Item*>NULL if refused else item)
    if refused or c.undecided:
        return
    if keys and values:
        reply_map(c, live.count)
    else:
        reply_array(c, live.count)
    if live.expired_count:
        fields = list_live_fields(c, &live)
        for i in range(fields.size):
            reply_field(c, &fields.data[i], keys, values)
        fields.release()
    elif live.count:
        walk_first(&w, c.base, live.hash)
        while walk_element(&w, &element):
            reply_field(c, &element, keys, values)
            walk_next(&w)


cdef void hgetall(Call* c) noexcept nogil:
    reply_all_fields(c, True, True)


cdef void hkeys(Call* c) noexcept nogil:
    reply_all_fields(c, True, False)


cdef void hvals(Call* c) noexcept nogil:
    reply_all_fields(c, False, True)


cdef void hincrby(Call* c) noexcept nogil:
    cdef char text[32]
    cdef bint refused
    cdef Element element
    cdef Item* item
    cdef int64_t by, value = 0
    cdef Key encoded
    if not parse_integer_or_reply(c, c.arguments[3], &by):
        return
    item = find_hash(c, &refused)
    if refused:
        return
    if find_field_for_write(c, item, c.arguments[2], &element) and not parse_integer(element.value, &value):
        reply_error(c, b"ERR hash value is not an integer")
        return
    if (by < 0 and value < INT64_MIN - by) or (by > 0 and value > INT64_MAX - by):
        reply_error(c, b"ERR increment or decrement would overflow")
        return
    value += by
    encoded.bytes = text
    encoded.size = format_redis_integer(value, text)
    if put_field(c, c.arguments[2], encoded):
        reply_integer(c, value)


cdef void hincrbyfloat(Call* c) noexcept nogil:
    cdef char text[FLOAT_BYTES]
    cdef bint refused
    cdef Element element
    cdef Item* item
    cdef Key encoded
    cdef int size = add_floats(NULL, 0, c.arguments[3].bytes, c.arguments[3].size, text)
    if size <= 0:
        reply_error(c, b"ERR value is not a valid float" if size == 0 else b"ERR value is NaN or Infinity")
        return
    item = find_hash(c, &refused)
    if refused:
        return
    if find_field_for_write(c, item, c.arguments[2], &element):
        size = 0 if element.value.size == 0 else add_floats(
            element.value.bytes, element.value.size, c.arguments[3].bytes, c.arguments[3].size, text)
        if size <= 0:
            reply_error(c, b"ERR hash value is not a float" if size == 0 else b"ERR increment would produce NaN or Infinity")
            return
    encoded.bytes = text
    encoded.size = <uint32_t>size
    if put_field(c, c.arguments[2], encoded):
        reply_bulk(c, encoded)


cdef void hrandfield(Call* c) noexcept nogil:
    reply_random_elements(c, TYPE_HASH, b"withvalues")


declare(b"hdel", hdel, -3, FLAG_WRITE | FLAG_FAST | FLAG_COMPOUND | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"2.0.0",
        b"Deletes fields.")
declare(b"hexists", hexists, 3, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"2.0.0",
        b"Checks whether a field exists.")
declare(b"hget", hget, 3, FLAG_READ | FLAG_FAST, 1, 1, 1, GROUP_HASH, b"2.0.0", b"Returns the value of a field.")
declare(b"hgetall", hgetall, 2, FLAG_READ, 1, 1, 1, GROUP_HASH, b"2.0.0", b"Returns all fields with their values.")
declare(b"hincrby", hincrby, 4, FLAG_WRITE | FLAG_DENY_OOM | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"2.0.0",
        b"Adds to an integer in a field.")
declare(b"hincrbyfloat", hincrbyfloat, 4, FLAG_WRITE | FLAG_DENY_OOM | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH,
        b"2.6.0", b"Adds to a number in a field.")
declare(b"hkeys", hkeys, 2, FLAG_READ, 1, 1, 1, GROUP_HASH, b"2.0.0", b"Returns all fields.")
declare(b"hlen", hlen, 2, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"2.0.0", b"Counts the fields.")
declare(b"hmget", hmget, -3, FLAG_READ | FLAG_FAST, 1, 1, 1, GROUP_HASH, b"2.0.0", b"Returns the values of several fields.")
declare(b"hmset", hmset, -4, FLAG_WRITE | FLAG_DENY_OOM | FLAG_FAST | FLAG_COMPOUND | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH,
        b"2.0.0", b"Sets several fields.")
declare(b"hrandfield", hrandfield, -2, FLAG_READ, 1, 1, 1, GROUP_HASH, b"6.2.0", b"Returns fields at random.")
declare(b"hset", hset, -4, FLAG_WRITE | FLAG_DENY_OOM | FLAG_FAST | FLAG_COMPOUND | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH,
        b"2.0.0", b"Sets fields.")
declare(b"hsetnx", hsetnx, 4, FLAG_WRITE | FLAG_DENY_OOM | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"2.0.0",
        b"Sets a field if it does not exist.")
declare(b"hstrlen", hstrlen, 3, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"3.2.0",
        b"Returns the length of a field's value.")
declare(b"hvals", hvals, 2, FLAG_READ, 1, 1, 1, GROUP_HASH, b"2.0.0", b"Returns all values.")
