"""Commands for keys of any type: existence, deletion, expiry and renaming."""

from libc.stdint cimport INT64_MAX, int64_t, uint32_t
from libc.stdio cimport snprintf

from tenure._redis.compiled cimport (
    FLAG_COMPOUND, FLAG_DANGEROUS, FLAG_DENY_OOM, FLAG_FAST, FLAG_LINEAR, FLAG_NO_TOUCH, FLAG_READ, FLAG_SHORT_REPLY,
    FLAG_WRITE, GROUP_GENERIC, GROUP_SERVER, Call, check_unclaimed_range, date_to_time, declare, emit_event, find_key,
    is_keyword, parse_integer_or_reply, read_key, record_write_result, reply_error, reply_integer, reply_ok, reply_simple,
    reply_syntax_error, time_to_date, type_name,
)
from tenure._store.state.compiled cimport (
    ALL_DATABASES, NEVER, NOTIFY_GENERIC, NOTIFY_NEW, Head, copy_key, count_live_keys, drop_key, expiry_of, flush_database,
    move_key, record_swap, set_expiry, swap_databases,
)
from tenure._store.tree.compiled cimport INTERNAL_DATABASE, Item, Key


cdef void type_(Call* c) noexcept nogil:
    cdef Item* item = find_key(c, c.arguments[1])
    reply_simple(c, type_name(item.type if item != NULL else 0))


cdef void exists(Call* c) noexcept nogil:
    """EXISTS and TOUCH: a key that is named twice counts twice."""
    cdef int64_t found = 0
    cdef uint32_t i
    for i in range(1, c.count):
        found += find_key(c, c.arguments[i]) != NULL
    reply_integer(c, found)


cdef void del_(Call* c) noexcept nogil:
    cdef int64_t gone = 0
    cdef uint32_t i
    for i in range(1, c.count):
        if find_key(c, c.arguments[i]) != NULL:
            if not record_write_result(c, drop_key(&c.store.head, c.database, c.arguments[i])):
                return
            gone += 1
    reply_integer(c, gone)


cdef void dbsize(Call* c) noexcept nogil:
    check_unclaimed_range(c, Key(b"", 0), Key(NULL, 0))
    reply_integer(c, <int64_t>count_live_keys(c.base, c.root, c.database, Key(b"", 0), NULL))


# ------------------------------------------------------------------------------------------------------------- expiry

cdef bint parse_expire_conditions(Call* c, bint* nx, bint* xx, bint* gt, bint* lt) noexcept nogil:
    cdef uint32_t i
    cdef Key word
    nx[0] = xx[0] = gt[0] = lt[0] = False
    for i in range(3, c.count):
        word = c.arguments[i]
        if is_keyword(word, b"nx"):
            nx[0] = True
        elif is_keyword(word, b"xx"):
            xx[0] = True
        elif is_keyword(word, b"gt"):
            gt[0] = True
        elif is_keyword(word, b"lt"):
            lt[0] = True
        else:
            reply_unsupported_option(c, word)
            return False
    if nx[0] and (xx[0] or gt[0] or lt[0]):
        reply_error(c, b"ERR NX and XX, GT or LT options at the same time are not compatible")
        return False
    if gt[0] and lt[0]:
        reply_error(c, b"ERR GT and LT options at the same time are not compatible")
        return False
    return True


cdef void reply_unsupported_option(Call* c, Key word) noexcept nogil:
    cdef char text[256]
    snprintf(text, sizeof(text), b"ERR Unsupported option %.*s", <int>min(word.size, <uint32_t>200), word.bytes)
    reply_error(c, text)


cdef void run_expire(Call* c, int64_t unit_ms, bint relative) noexcept nogil:
    cdef int64_t at, now_end, new_end
    cdef bint nx, xx, gt, lt
    cdef Item* item
    if not parse_expire_conditions(c, &nx, &xx, &gt, &lt) or not parse_integer_or_reply(c, c.arguments[2], &at):
        return
    if unit_ms != 1 and not -(INT64_MAX // 1000) <= at <= INT64_MAX // 1000:
        reply_invalid_expire(c)
        return
    at *= unit_ms
    if relative and at > INT64_MAX - c.now_ms:
        reply_invalid_expire(c)
        return
    at = at + c.now_ms if relative else date_to_time(c, at)
    item = find_key(c, c.arguments[1])
    if item == NULL:
        reply_integer(c, 0)
        return
    now_end = expiry_of(item)
    new_end = at
    if (
        (nx and now_end != NEVER) or (xx and now_end == NEVER) or (gt and (now_end == NEVER or new_end <= now_end))
        or (lt and now_end != NEVER and new_end >= now_end)
    ):
        reply_integer(c, 0)
    elif expire_at(c, c.arguments[1], at):
        reply_integer(c, 1)


cdef void expire(Call* c) noexcept nogil:
    run_expire(c, 1000, True)


cdef void pexpire(Call* c) noexcept nogil:
    run_expire(c, 1, True)


cdef void expireat(Call* c) noexcept nogil:
    run_expire(c, 1000, False)


cdef void pexpireat(Call* c) noexcept nogil:
    run_expire(c, 1, False)


cdef void persist(Call* c) noexcept nogil:
    cdef Item* item = find_key(c, c.arguments[1])
    if item == NULL or expiry_of(item) == NEVER:
        reply_integer(c, 0)
    elif record_write_result(c, set_expiry(&c.store.head, c.database, c.arguments[1], NEVER)):
        reply_integer(c, 1)


cdef void reply_ttl(Call* c, int64_t unit_ms, bint relative) noexcept nogil:
    cdef Item* item = find_key(c, c.arguments[1])
    cdef int64_t end
    if item == NULL:
        reply_integer(c, -2)
        return
    end = expiry_of(item)
    if end == NEVER:
        reply_integer(c, -1)
        return
    if relative:
        end = max(end - c.now_ms, <int64_t>0)
        reply_integer(c, (end + 500) // 1000 if unit_ms != 1 else end)
    else:
        reply_integer(c, time_to_date(c, end) // unit_ms)


cdef void ttl(Call* c) noexcept nogil:
    reply_ttl(c, 1000, True)


cdef void pttl(Call* c) noexcept nogil:
    reply_ttl(c, 1, True)


cdef void expiretime(Call* c) noexcept nogil:
    reply_ttl(c, 1000, False)


cdef void pexpiretime(Call* c) noexcept nogil:
    reply_ttl(c, 1, False)


# --------------------------------------------------------------------------------------------------- names, databases

cdef inline bint is_same_key(Key a, Key b) noexcept nogil:
    cdef uint32_t i
    if a.size != b.size:
        return False
    for i in range(a.size):
        if a.bytes[i] != b.bytes[i]:
            return False
    return True


cdef bint move_and_notify(Call* c, uint32_t database, Key target, const char* left, const char* arrived) noexcept nogil:
    """Move the command's first key to `target`, and emit the events `left` and `arrived`. False if the store is full."""
    if record_write_result(c, move_key(&c.store.head, c.database, c.arguments[1], database, target)):
        emit_event(c, NOTIFY_NEW, b"new", database, target)
        emit_event(c, NOTIFY_GENERIC, left, c.database, c.arguments[1])
        emit_event(c, NOTIFY_GENERIC, arrived, database, target)
    return not c.store_full


cdef bint rename_key(Call* c, bint only_new, bint* there) noexcept nogil:
    """Rename the key, and set `there` if the new name existed. Returns False after an error, or if the store is full."""
    there[0] = False
    if find_key(c, c.arguments[1]) == NULL:
        reply_error(c, b"ERR no such key")
        return False
    if is_same_key(c.arguments[1], c.arguments[2]):
        there[0] = True
        return True
    there[0] = find_key(c, c.arguments[2]) != NULL
    if only_new and there[0]:
        return True
    return move_and_notify(c, c.database, c.arguments[2], b"rename_from", b"rename_to")


cdef void rename(Call* c) noexcept nogil:
    cdef bint there
    if rename_key(c, False, &there):
        reply_ok(c)


cdef void renamenx(Call* c) noexcept nogil:
    cdef bint there
    if rename_key(c, True, &there):
        reply_integer(c, not there)


cdef bint take_database(Call* c, Key argument, uint32_t* database) noexcept nogil:
    cdef int64_t value
    if not parse_integer_or_reply(c, argument, &value):
        return False
    if not 0 <= value < INTERNAL_DATABASE:
        reply_error(c, b"ERR DB index is out of range")
        return False
    database[0] = <uint32_t>value
    return True


cdef bint exists_in_database(Call* c, uint32_t database, Key key) noexcept nogil:
    """Whether `key` exists in `database` and has not expired."""
    cdef uint32_t mine = c.database
    cdef Item* item
    c.database = database
    item = find_key(c, key)
    c.database = mine
    return item != NULL


cdef void move(Call* c) noexcept nogil:
    cdef uint32_t database
    if not take_database(c, c.arguments[2], &database):
        return
    if database == c.database:
        reply_error(c, b"ERR source and destination objects are the same")
    elif find_key(c, c.arguments[1]) == NULL or exists_in_database(c, database, c.arguments[1]):
        reply_integer(c, 0)
    elif move_and_notify(c, database, c.arguments[1], b"move_from", b"move_to"):
        reply_integer(c, 1)


cdef void copy(Call* c) noexcept nogil:
    cdef uint32_t database = c.database, i = 3
    cdef bint replaces = False
    while i < c.count:
        if is_keyword(c.arguments[i], b"replace"):
            replaces = True
        elif is_keyword(c.arguments[i], b"db") and i + 1 < c.count:
            i += 1
            if not take_database(c, c.arguments[i], &database):
                return
        else:
            reply_syntax_error(c)
            return
        i += 1
    if database == c.database and is_same_key(c.arguments[1], c.arguments[2]):
        reply_error(c, b"ERR source and destination objects are the same")
    elif read_key(c, c.arguments[1]) == NULL or (exists_in_database(c, database, c.arguments[2]) and not replaces):
        reply_integer(c, 0)
    elif record_write_result(c, copy_key(&c.store.head, c.database, c.arguments[1], database, c.arguments[2])):
        emit_event(c, NOTIFY_NEW, b"new", database, c.arguments[2])
        emit_event(c, NOTIFY_GENERIC, b"copy_to", database, c.arguments[2])
        reply_integer(c, 1)


cdef void flush_keys(Call* c, uint32_t database) noexcept nogil:
    if c.count > 2 or (c.count == 2 and not is_keyword(c.arguments[1], b"async") and not is_keyword(c.arguments[1], b"sync")):
        reply_syntax_error(c)
    elif record_write_result(c, flush_database(&c.store.head, database)):
        reply_ok(c)


cdef void flushdb(Call* c) noexcept nogil:
    flush_keys(c, c.database)


cdef void flushall(Call* c) noexcept nogil:
    flush_keys(c, ALL_DATABASES)


cdef bint swap_and_record(Head* h, uint32_t one, uint32_t other) noexcept nogil:
    return swap_databases(h, one, other) and (one == other or (record_swap(h, one) and record_swap(h, other)))


cdef void swapdb(Call* c) noexcept nogil:
    cdef int64_t one, other
    if not parse_database_index(c, 1, b"ERR invalid first DB index", &one):
        return
    if not parse_database_index(c, 2, b"ERR invalid second DB index", &other):
        return
    if not 0 <= one < INTERNAL_DATABASE or not 0 <= other < INTERNAL_DATABASE:
        reply_error(c, b"ERR DB index is out of range")
    elif record_write_result(c, swap_and_record(&c.store.head, <uint32_t>one, <uint32_t>other)):
        reply_ok(c)


cdef bint parse_database_index(Call* c, uint32_t i, const char* otherwise, int64_t* value) noexcept nogil:
    cdef size_t before = c.reply.size
    if parse_integer_or_reply(c, c.arguments[i], value):
        return True
    c.reply.size = before
    reply_error(c, otherwise)
    return False


cdef uint32_t INSPECT_FLAGS = FLAG_READ | FLAG_FAST | FLAG_NO_TOUCH | FLAG_SHORT_REPLY

declare(b"copy", copy, -3, FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND | FLAG_SHORT_REPLY | FLAG_LINEAR, 1, 2, 1, GROUP_GENERIC,
        b"6.2.0", b"Copies a key.")
declare(b"dbsize", dbsize, 1, FLAG_READ | FLAG_FAST, 0, 0, 0, GROUP_SERVER, b"1.0.0", b"Counts the keys of the database.")
declare(b"del", del_, -2, FLAG_WRITE | FLAG_COMPOUND | FLAG_SHORT_REPLY, 1, -1, 1, GROUP_GENERIC, b"1.0.0", b"Deletes keys.")
declare(b"exists", exists, -2, INSPECT_FLAGS, 1, -1, 1, GROUP_GENERIC, b"1.0.0", b"Counts which of the keys exist.")
declare(b"expire", expire, -3, FLAG_WRITE | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_GENERIC, b"1.0.0",
        b"Sets a key's TTL in seconds.")
declare(b"expireat", expireat, -3, FLAG_WRITE | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_GENERIC, b"1.2.0",
        b"Sets when a key expires, in seconds of Unix time.")
declare(b"expiretime", expiretime, 2, INSPECT_FLAGS, 1, 1, 1, GROUP_GENERIC, b"7.0.0",
        b"Returns when a key expires, in seconds of Unix time.")
declare(b"flushall", flushall, -1, FLAG_WRITE | FLAG_DANGEROUS, 0, 0, 0, GROUP_SERVER, b"1.0.0",
        b"Deletes every key of every database.")
declare(b"flushdb", flushdb, -1, FLAG_WRITE | FLAG_DANGEROUS, 0, 0, 0, GROUP_SERVER, b"1.0.0",
        b"Deletes every key of the database.")
declare(b"move", move, 3, FLAG_WRITE | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_GENERIC, b"1.0.0",
        b"Moves a key to another database.")
declare(b"persist", persist, 2, FLAG_WRITE | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_GENERIC, b"2.2.0",
        b"Removes a key's TTL.")
declare(b"pexpire", pexpire, -3, FLAG_WRITE | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_GENERIC, b"2.6.0",
        b"Sets a key's TTL in milliseconds.")
declare(b"pexpireat", pexpireat, -3, FLAG_WRITE | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_GENERIC, b"2.6.0",
        b"Sets when a key expires, in milliseconds of Unix time.")
declare(b"pexpiretime", pexpiretime, 2, INSPECT_FLAGS, 1, 1, 1, GROUP_GENERIC, b"7.0.0",
        b"Returns when a key expires, in milliseconds of Unix time.")
declare(b"pttl", pttl, 2, INSPECT_FLAGS, 1, 1, 1, GROUP_GENERIC, b"2.6.0",
        b"Returns a key's remaining TTL in milliseconds.")
declare(b"rename", rename, 3, FLAG_WRITE | FLAG_SHORT_REPLY, 1, 2, 1, GROUP_GENERIC, b"1.0.0", b"Renames a key.")
declare(b"renamenx", renamenx, 3, FLAG_WRITE | FLAG_FAST | FLAG_SHORT_REPLY, 1, 2, 1, GROUP_GENERIC, b"1.0.0",
        b"Renames a key if the new name does not exist.")
declare(b"swapdb", swapdb, 3, FLAG_WRITE | FLAG_FAST | FLAG_DANGEROUS, 0, 0, 0, GROUP_SERVER, b"4.0.0",
        b"Swaps two databases.")
declare(b"touch", exists, -2, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, -1, 1, GROUP_GENERIC, b"3.2.1",
        b"Counts which of the keys exist, and marks them as used.")
declare(b"ttl", ttl, 2, INSPECT_FLAGS, 1, 1, 1, GROUP_GENERIC, b"1.0.0",
        b"Returns a key's remaining TTL in seconds.")
declare(b"type", type_, 2, INSPECT_FLAGS, 1, 1, 1, GROUP_GENERIC, b"1.0.0", b"Returns the type of a key.")
declare(b"unlink", del_, -2, FLAG_WRITE | FLAG_FAST | FLAG_COMPOUND | FLAG_SHORT_REPLY, 1, -1, 1, GROUP_GENERIC, b"4.0.0",
        b"Deletes keys; here the same as DEL.")
