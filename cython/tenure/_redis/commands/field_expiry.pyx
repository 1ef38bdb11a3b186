"""HEXPIRE and its family, HSETEX, HGETEX and HGETDEL: the commands that name the fields of a hash after FIELDS."""

from libc.stdint cimport INT32_MAX, uint32_t
from libc.stdio cimport snprintf
from libc.string cimport memset

from tenure._redis.compiled cimport (
    FLAG_COMPOUND, FLAG_DENY_OOM, FLAG_FAST, FLAG_READ, FLAG_SHORT_REPLY, FLAG_WRITE, GROUP_HASH, Call, date_to_time,
    declare, emit_change_events, emit_event, find_typed, is_keyword, parse_integer, parse_integer_or_reply, read_typed,
    record_write_result, reply_array, reply_bulk, reply_error, reply_integer, reply_nil, time_to_date,
)
from tenure._store.state.compiled cimport (
    EFFECT_FIELD_EXPIRY, NEVER, NOTIFY_HASH, TYPE_HASH, Element, drop_element, field_expiries_find, field_expiry, key_find,
    put_element, set_field_expiry,
)
from tenure._store.tree.compiled cimport Item, Key

cdef enum:
    # The reply codes for one field.
    NO_FIELD = -2
    NO_TTL = -1
    CONDITION_NOT_MET = 0
    FIELD_TTL_CHANGED = 1
    FIELD_DELETED = 2

cdef enum FieldCondition:
    IF_NO_TTL = 1
    IF_TTL = 2
    IF_LATER = 4
    IF_EARLIER = 8
    IF_NEW_FIELDS = 16
    IF_EXISTING_FIELDS = 32

cdef struct FieldTtlRequest:
    uint32_t first_field        # the position of the first field; 0 until FIELDS is parsed
    uint32_t count
    uint32_t conditions
    bint has_ttl_option
    bint keep_ttl               # KEEPTTL
    bint persist
    bint has_expiry
    int64_t expiry_ms           # the expiry, if `has_expiry` is set; it may be in the past


# ---------------------------------------------------------------------------------------------------------- arguments

cdef bint refuse_field_command(Call* c, const char* why) noexcept nogil:
    reply_error(c, why)
    return False


cdef bint refuse_unknown_argument(Call* c, Key word) noexcept nogil:
    cdef char text[256]
    snprintf(text, sizeof(text), b"ERR unknown argument: %.*s", <int>min(word.size, <uint32_t>200), word.bytes)
    return refuse_field_command(c, text)


cdef bint check_field_ttl_support(Call* c) noexcept nogil:
    """Whether the group's level allows TTLs on hash fields. If not, replies with an error."""
    return c.store.head.max_effect_kind >= EFFECT_FIELD_EXPIRY or refuse_field_command(
        c, b"ERR hash fields get TTLs only once all members have run this version of tenure for upgrade_trial_s: "
        b"upgrade all members, and wait or lower that setting")


cdef bint parse_field_expiry(Call* c, ExpiryOption word, Key argument, FieldTtlRequest* r) noexcept nogil:
    cdef int64_t unit_ms = 1000 if word == EXPIRY_EX or word == EXPIRY_EXAT else 1, value
    cdef int64_t from_ms = time_to_date(c, c.now_ms) if word == EXPIRY_EX or word == EXPIRY_PX else 0
    if not parse_integer_or_reply(c, argument, &value):
        return False
    if value < 0:
        return refuse_field_command(c, b"ERR invalid expire time, must be >= 0")
    if value > (max_field_expiry_date() - from_ms) // unit_ms:
        reply_invalid_expire(c)
        return False
    r.has_expiry = True
    r.expiry_ms = date_to_time(c, from_ms + value * unit_ms)
    return True


cdef bint parse_fields_clause(Call* c, uint32_t* at, uint32_t width, const char* invalid, FieldTtlRequest* r) noexcept nogil:
    """Parse `FIELDS numfields` at `at`, followed by `width` arguments for each field. Leaves `at` on the last argument."""
    cdef int64_t count
    if r.first_field:
        return refuse_field_command(c, b"ERR FIELDS keyword specified multiple times")
    if at[0] + 1 == c.count:
        return refuse_field_command(c, b"ERR FIELDS requires at least numfields and one field argument")
    if not parse_integer(c.arguments[at[0] + 1], &count) or not 0 < count <= INT32_MAX:
        return refuse_field_command(c, invalid)
    r.first_field = at[0] + 2
    if count > (c.count - r.first_field) // width:
        return refuse_field_command(c, b"ERR wrong number of arguments")
    r.count = <uint32_t>count
    at[0] += 1 + r.count * width
    return True


cdef bint parse_fields_only(Call* c, FieldTtlRequest* r) noexcept nogil:
    """Parse the arguments of a command that has only FIELDS and no options."""
    cdef int64_t count
    if not is_keyword(c.arguments[2], b"fields"):
        return refuse_field_command(c, b"ERR Mandatory argument FIELDS is missing or not at the right position")
    if not parse_integer(c.arguments[3], &count) or count < 1:
        return refuse_field_command(c, b"ERR Number of fields must be a positive integer")
    if count != c.count - 4:
        return refuse_field_command(c, b"ERR The `numfields` parameter must match the number of arguments")
    r.first_field, r.count = 4, c.count - 4
    return True


cdef uint32_t parse_ttl_condition(Key word) noexcept nogil:
    if is_keyword(word, b"nx"):
        return IF_NO_TTL
    if is_keyword(word, b"xx"):
        return IF_TTL
    if is_keyword(word, b"gt"):
        return IF_LATER
    return <uint32_t>IF_EARLIER if is_keyword(word, b"lt") else 0


cdef bint parse_expire_request(Call* c, ExpiryOption word, FieldTtlRequest* r) noexcept nogil:
    cdef uint32_t i = 3
    memset(r, 0, sizeof(FieldTtlRequest))
    if not parse_field_expiry(c, word, c.arguments[2], r):
        return False
    while i < c.count:
        if not is_keyword(c.arguments[i], b"fields"):
            if not parse_ttl_condition(c.arguments[i]):
                return refuse_unknown_argument(c, c.arguments[i])
            r.conditions |= parse_ttl_condition(c.arguments[i])
        elif i + 2 >= c.count and not r.first_field:
            return refuse_field_command(c, b"ERR FIELDS requires at least numfields and one field argument")
        elif not parse_fields_clause(c, &i, 1, b"ERR Parameter `numFields` should be greater than 0", r):
            return False
        i += 1
    if not r.first_field:
        return refuse_field_command(c, b"ERR missing FIELDS argument")
    return r.conditions & (r.conditions - 1) == 0 or refuse_field_command(c, b"ERR Multiple condition flags specified")


cdef bint parse_ttl_option(Call* c, uint32_t* at, bint sets, FieldTtlRequest* r) noexcept nogil:
    cdef ExpiryOption word = expiry_option(c.arguments[at[0]])
    if r.has_ttl_option:
        return refuse_field_command(
            c, b"ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified" if sets else
            b"ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified")
    r.has_ttl_option = True
    if word == EXPIRY_NONE:
        r.keep_ttl, r.persist = sets, not sets
        return True
    at[0] += 1
    return (
        parse_field_expiry(c, word, c.arguments[at[0]], r) if at[0] < c.count
        else refuse_field_command(c, b"ERR missing expire time"))


cdef bint parse_hsetex_or_hgetex(Call* c, bint sets, FieldTtlRequest* r) noexcept nogil:
    """Parse the arguments of HSETEX (with `sets`) or HGETEX."""
    cdef uint32_t i = 2
    cdef bint taken = True
    cdef Key word
    memset(r, 0, sizeof(FieldTtlRequest))
    while taken and i < c.count:
        word = c.arguments[i]
        if is_keyword(word, b"fields"):
            taken = parse_fields_clause(c, &i, 2 if sets else 1, b"ERR invalid number of fields", r)
        elif expiry_option(word) != EXPIRY_NONE or is_keyword(word, b"keepttl" if sets else b"persist"):
            taken = parse_ttl_option(c, &i, sets, r)
        elif sets and (is_keyword(word, b"fnx") or is_keyword(word, b"fxx")):
            taken = not r.conditions or refuse_field_command(c, b"ERR Only one of FXX or FNX arguments can be specified")
            r.conditions = IF_NEW_FIELDS if is_keyword(word, b"fnx") else IF_EXISTING_FIELDS
        else:
            taken = refuse_unknown_argument(c, word)
        i += 1
    return taken and (r.first_field != 0 or refuse_field_command(c, b"ERR missing FIELDS argument"))


cdef inline bint check_expiry_allowed(Call* c, const FieldTtlRequest* r) noexcept nogil:
    return not r.has_expiry or r.expiry_ms <= c.now_ms or check_field_ttl_support(c)


# ------------------------------------------------------------------------------------------------------------- fields

cdef inline bint check_hash_type(Call* c) noexcept nogil:
    """Whether the key is a hash or does not exist. Returns False after a WRONGTYPE reply, or if `store_full` is set."""
    cdef bint refused
    find_typed(c, c.arguments[1], TYPE_HASH, &refused)
    return not refused and not c.store_full


cdef bint find_field(Call* c, Key field, Element* element) noexcept nogil:
    """Find a live field. The hash is looked up again, because each change may move it."""
    return find_field_for_write(c, key_find(c.base, c.root, c.database, c.arguments[1]), field, element)


cdef inline int64_t expiry_of_field(Call* c, Key field) noexcept nogil:
    return field_expiry(c.base, field_expiries_find(c.base, c.root, c.database, c.arguments[1]), field)


cdef bint expire_field(Call* c, Key field, int64_t expiry_ms) noexcept nogil:
    """Set a field's expiry, or delete the field if `expiry_ms` has passed. Returns False if the store is full."""
    if expiry_ms <= c.now_ms:
        return record_write_result(c, drop_element(&c.store.head, c.database, c.arguments[1], field))
    return record_write_result(c, set_field_expiry(&c.store.head, c.database, c.arguments[1], field, expiry_ms))


cdef inline bint persist_field(Call* c, Key field) noexcept nogil:
    return record_write_result(c, set_field_expiry(&c.store.head, c.database, c.arguments[1], field, NEVER))


cdef void emit_expiry_event(Call* c, int64_t expiry_ms) noexcept nogil:
    if expiry_ms <= c.now_ms:
        emit_change_events(c, b"hdel")
    else:
        emit_event(c, NOTIFY_HASH, b"hexpire", c.database, c.arguments[1])   # even if the expiry is unchanged


cdef inline bint is_condition_met(const FieldTtlRequest* r, int64_t old_ms) noexcept nogil:
    if old_ms == NEVER:
        return not r.conditions & (IF_TTL | IF_LATER)
    return not (
        r.conditions & IF_NO_TTL or (r.conditions & IF_LATER and r.expiry_ms <= old_ms)
        or (r.conditions & IF_EARLIER and r.expiry_ms >= old_ms))


# ----------------------------------------------------------------------------------------------------------- commands

cdef void expire_fields(Call* c, ExpiryOption word) noexcept nogil:
    cdef bint any = False
    cdef Element element
    cdef FieldTtlRequest r
    cdef uint32_t i
    if not check_hash_type(c) or not parse_expire_request(c, word, &r) or not check_expiry_allowed(c, &r):
        return
    reply_array(c, r.count)
    for i in range(r.first_field, r.first_field + r.count):
        if not find_field(c, c.arguments[i], &element):
            reply_integer(c, NO_FIELD)
        elif not is_condition_met(&r, expiry_of_field(c, c.arguments[i])):
            reply_integer(c, CONDITION_NOT_MET)
        elif expire_field(c, c.arguments[i], r.expiry_ms):
            reply_integer(c, FIELD_DELETED if r.expiry_ms <= c.now_ms else FIELD_TTL_CHANGED)
            any = True
        else:
            return
    if any:
        emit_expiry_event(c, r.expiry_ms)


cdef void hexpire(Call* c) noexcept nogil:
    expire_fields(c, EXPIRY_EX)


cdef void hpexpire(Call* c) noexcept nogil:
    expire_fields(c, EXPIRY_PX)


cdef void hexpireat(Call* c) noexcept nogil:
    expire_fields(c, EXPIRY_EXAT)


cdef void hpexpireat(Call* c) noexcept nogil:
    expire_fields(c, EXPIRY_PXAT)


cdef void reply_expiries(Call* c, int64_t unit_ms, bint relative) noexcept nogil:
    cdef Element element
    cdef int64_t expiry_ms
    cdef FieldTtlRequest r
    cdef uint32_t i
    cdef bint refused
    cdef const Item* item = find_typed(c, c.arguments[1], TYPE_HASH, &refused)
    if refused or not parse_fields_only(c, &r):
        return
    reply_array(c, r.count)
    for i in range(r.first_field, c.count):
        expiry_ms = expiry_of_field(c, c.arguments[i])
        if not peek_field(c, item, c.arguments[i], &element):
            reply_integer(c, NO_FIELD)
        elif expiry_ms == NEVER:
            reply_integer(c, NO_TTL)
        else:       # rounded up, unlike the TTL of a key
            reply_integer(c, ((expiry_ms - c.now_ms if relative else time_to_date(c, expiry_ms)) - 1) // unit_ms + 1)


cdef void httl(Call* c) noexcept nogil:
    reply_expiries(c, 1000, True)


cdef void hpttl(Call* c) noexcept nogil:
    reply_expiries(c, 1, True)


cdef void hexpiretime(Call* c) noexcept nogil:
    reply_expiries(c, 1000, False)


cdef void hpexpiretime(Call* c) noexcept nogil:
    reply_expiries(c, 1, False)


cdef void hpersist(Call* c) noexcept nogil:
    cdef Element element
    cdef FieldTtlRequest r
    cdef uint32_t i
    if not check_hash_type(c) or not parse_fields_only(c, &r):
        return
    reply_array(c, r.count)
    for i in range(r.first_field, c.count):
        if not find_field(c, c.arguments[i], &element):
            reply_integer(c, NO_FIELD)
        elif expiry_of_field(c, c.arguments[i]) == NEVER:
            reply_integer(c, NO_TTL)
        elif persist_field(c, c.arguments[i]):
            reply_integer(c, FIELD_TTL_CHANGED)
        else:
            return


cdef inline bint check_hash_for_read(Call* c) noexcept nogil:
    """Like `check_hash_type`, but counts a keyspace hit or miss although the command writes."""
    cdef bint refused
    read_typed(c, c.arguments[1], TYPE_HASH, &refused)
    return not refused and not c.store_full


cdef bint reply_field_value(Call* c, Key field) noexcept nogil:
    """Reply with the field's value, or nil. Returns whether the field exists."""
    cdef Element element
    if not find_field(c, field, &element):
        reply_nil(c)
        return False
    reply_bulk(c, element.value)
    return True


cdef void hgetdel(Call* c) noexcept nogil:
    cdef FieldTtlRequest r
    cdef uint32_t i
    if not check_hash_for_read(c) or not parse_fields_only(c, &r):
        return
    reply_array(c, r.count)
    for i in range(r.first_field, c.count):
        if reply_field_value(c, c.arguments[i]) and not expire_field(c, c.arguments[i], c.now_ms):
            return
    emit_change_events(c, b"hdel")


cdef void hgetex(Call* c) noexcept nogil:
    cdef bint any = False
    cdef FieldTtlRequest r
    cdef uint32_t i
    if not check_hash_for_read(c) or not parse_hsetex_or_hgetex(c, False, &r) or not check_expiry_allowed(c, &r):
        return
    reply_array(c, r.count)
    for i in range(r.first_field, r.first_field + r.count):
        if reply_field_value(c, c.arguments[i]):
            any = True
            if (r.persist and not persist_field(c, c.arguments[i])) or (
                    r.has_expiry and not expire_field(c, c.arguments[i], r.expiry_ms)):
                return
    if r.persist:
        emit_change_events(c, b"hpersist")
    elif r.has_expiry and any:
        emit_expiry_event(c, r.expiry_ms)


cdef bint fields_meet_condition(Call* c, const FieldTtlRequest* r) noexcept nogil:
    """Whether the fields meet HSETEX's condition FNX or FXX.

    The fields are looked up even without a condition, because the lookup removes expired fields and their TTLs.
    """
    cdef Element element
    cdef uint32_t i
    for i in range(r.count):
        if find_field(c, c.arguments[r.first_field + 2 * i], &element) != (r.conditions == IF_EXISTING_FIELDS) and r.conditions:
            return False
    return True


cdef void hsetex(Call* c) noexcept nogil:
    cdef FieldTtlRequest r
    cdef uint32_t i
    if not parse_hsetex_or_hgetex(c, True, &r) or not check_hash_type(c) or not check_expiry_allowed(c, &r):
        return
    if not fields_meet_condition(c, &r):
        reply_integer(c, 0)
        return
    for i in range(r.first_field, r.first_field + 2 * r.count, 2):
        if not record_write_result(c, put_element(
                &c.store.head, c.database, c.arguments[1], TYPE_HASH, c.arguments[i], c.arguments[i + 1])) or not (
                r.has_ttl_option or persist_field(c, c.arguments[i])):
            return
    emit_change_events(c, b"hset")
    if r.has_expiry:
        for i in range(r.first_field, r.first_field + 2 * r.count, 2):
            if not expire_field(c, c.arguments[i], r.expiry_ms):
                return
        emit_expiry_event(c, r.expiry_ms)
    reply_integer(c, 1)


cdef uint32_t WRITE_FLAGS = FLAG_WRITE | FLAG_FAST | FLAG_COMPOUND

declare(b"hexpire", hexpire, -6, WRITE_FLAGS | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"7.4.0",
        b"Sets the TTL of fields in seconds.")
declare(b"hexpireat", hexpireat, -6, WRITE_FLAGS | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"7.4.0",
        b"Sets when fields expire, in seconds of Unix time.")
declare(b"hexpiretime", hexpiretime, -5, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"7.4.0",
        b"Returns when fields expire, in seconds of Unix time.")
declare(b"hgetdel", hgetdel, -5, WRITE_FLAGS, 1, 1, 1, GROUP_HASH, b"8.0.0", b"Returns the values of fields and deletes them.")
declare(b"hgetex", hgetex, -5, WRITE_FLAGS, 1, 1, 1, GROUP_HASH, b"8.0.0", b"Returns the values of fields and sets their TTL.")
declare(b"hpersist", hpersist, -5, WRITE_FLAGS | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"7.4.0", b"Removes the TTL of fields.")
declare(b"hpexpire", hpexpire, -6, WRITE_FLAGS | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"7.4.0",
        b"Sets the TTL of fields in milliseconds.")
declare(b"hpexpireat", hpexpireat, -6, WRITE_FLAGS | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"7.4.0",
        b"Sets when fields expire, in milliseconds of Unix time.")
declare(b"hpexpiretime", hpexpiretime, -5, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"7.4.0",
        b"Returns when fields expire, in milliseconds of Unix time.")
declare(b"hpttl", hpttl, -5, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"7.4.0",
        b"Returns the remaining TTL of fields in milliseconds.")
declare(b"hsetex", hsetex, -6, WRITE_FLAGS | FLAG_DENY_OOM | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"8.0.0",
        b"Sets fields and their TTL.")
declare(b"httl", httl, -5, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"7.4.0",
        b"Returns the remaining TTL of fields in seconds.")
