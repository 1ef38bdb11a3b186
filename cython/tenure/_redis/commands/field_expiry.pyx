"""HEXPIRE and its family, HSETEX, HGETEX and HGETDEL: the commands that name the fields of a hash after FIELDS."""

from libc.stdint cimport INT32_MAX, uint32_t
from libc.stdio cimport snprintf
from libc.string cimport memset

from tenure._redis.compiled cimport (
    FLAG_FAST, FLAG_GROWS, FLAG_MANY, FLAG_READ, FLAG_SHORT_REPLY, FLAG_WRITE, GROUP_HASH, Call, announce, announce_changes,
    changed, date_of_time, declare, find_typed, is_word, parse_integer, read_typed, reply_array, reply_bulk, reply_error,
    reply_integer, reply_nil, take_integer, time_of_date,
)
from tenure._store.state.compiled cimport (
    EFFECT_FIELD_END, NEVER, NOTIFY_HASH, TYPE_HASH, Element, drop_element, field_end, field_ends_find, key_find,
    put_element, set_field_end,
)
from tenure._store.tree.compiled cimport Item, Key

cdef enum:
    # The reply codes for one field.
    NO_FIELD = -2
    NO_TTL = -1
    NOT_MET = 0
    CHANGED = 1
    DELETED = 2

cdef enum Condition:
    IF_NO_TTL = 1
    IF_TTL = 2
    IF_LATER = 4
    IF_EARLIER = 8
    IF_NEW_FIELDS = 16
    IF_OLD_FIELDS = 32

cdef struct Request:
    uint32_t first              # the position of the first field; 0 until FIELDS is parsed
    uint32_t count
    uint32_t conditions
    bint has_ttl_option
    bint keeps                  # KEEPTTL
    bint persists
    bint expires
    int64_t end_ms              # the expiry, if `expires` is set; it may be in the past


# ---------------------------------------------------------------------------------------------------------- arguments

cdef bint refuse_fields(Call* c, const char* why) noexcept nogil:
    reply_error(c, why)
    return False


cdef bint refuse_unknown(Call* c, Key word) noexcept nogil:
    cdef char text[256]
    snprintf(text, sizeof(text), b"ERR unknown argument: %.*s", <int>min(word.size, <uint32_t>200), word.bytes)
    return refuse_fields(c, text)


cdef bint may_expire_fields(Call* c) noexcept nogil:
    """Whether the group's level allows TTLs on hash fields. If not, replies with an error."""
    return c.store.head.kinds >= EFFECT_FIELD_END or refuse_fields(
        c, b"ERR hash fields get TTLs only once all members have run this version of tenure for upgrade_trial_s: "
        b"upgrade all members, and wait or lower that setting")


cdef bint take_field_end(Call* c, ExpiryWord word, Key argument, Request* r) noexcept nogil:
    cdef int64_t unit_ms = 1000 if word == EXPIRY_EX or word == EXPIRY_EXAT else 1, value
    cdef int64_t from_ms = date_of_time(c, c.now_ms) if word == EXPIRY_EX or word == EXPIRY_PX else 0
    if not take_integer(c, argument, &value):
        return False
    if value < 0:
        return refuse_fields(c, b"ERR invalid expire time, must be >= 0")
    if value > (latest_field_date() - from_ms) // unit_ms:
        reply_invalid_expire(c)
        return False
    r.expires = True
    r.end_ms = time_of_date(c, from_ms + value * unit_ms)
    return True


cdef bint take_fields(Call* c, uint32_t* at, uint32_t width, const char* invalid, Request* r) noexcept nogil:
    """Parse `FIELDS numfields` at `at`, followed by `width` arguments for each field. Leaves `at` on the last argument."""
    cdef int64_t count
    if r.first:
        return refuse_fields(c, b"ERR FIELDS keyword specified multiple times")
    if at[0] + 1 == c.count:
        return refuse_fields(c, b"ERR FIELDS requires at least numfields and one field argument")
    if not parse_integer(c.arguments[at[0] + 1], &count) or not 0 < count <= INT32_MAX:
        return refuse_fields(c, invalid)
    r.first = at[0] + 2
    if count > (c.count - r.first) // width:
        return refuse_fields(c, b"ERR wrong number of arguments")
    r.count = <uint32_t>count
    at[0] += 1 + r.count * width
    return True


cdef bint take_only_fields(Call* c, Request* r) noexcept nogil:
    """Parse the arguments of a command that has only FIELDS and no options."""
    cdef int64_t count
    if not is_word(c.arguments[2], b"fields"):
        return refuse_fields(c, b"ERR Mandatory argument FIELDS is missing or not at the right position")
    if not parse_integer(c.arguments[3], &count) or count < 1:
        return refuse_fields(c, b"ERR Number of fields must be a positive integer")
    if count != c.count - 4:
        return refuse_fields(c, b"ERR The `numfields` parameter must match the number of arguments")
    r.first, r.count = 4, c.count - 4
    return True


cdef uint32_t condition_of(Key word) noexcept nogil:
    if is_word(word, b"nx"):
        return IF_NO_TTL
    if is_word(word, b"xx"):
        return IF_TTL
    if is_word(word, b"gt"):
        return IF_LATER
    return <uint32_t>IF_EARLIER if is_word(word, b"lt") else 0


cdef bint take_expire_request(Call* c, ExpiryWord word, Request* r) noexcept nogil:
    cdef uint32_t i = 3
    memset(r, 0, sizeof(Request))
    if not take_field_end(c, word, c.arguments[2], r):
        return False
    while i < c.count:
        if not is_word(c.arguments[i], b"fields"):
            if not condition_of(c.arguments[i]):
                return refuse_unknown(c, c.arguments[i])
            r.conditions |= condition_of(c.arguments[i])
        elif i + 2 >= c.count and not r.first:
            return refuse_fields(c, b"ERR FIELDS requires at least numfields and one field argument")
        elif not take_fields(c, &i, 1, b"ERR Parameter `numFields` should be greater than 0", r):
            return False
        i += 1
    if not r.first:
        return refuse_fields(c, b"ERR missing FIELDS argument")
    return r.conditions & (r.conditions - 1) == 0 or refuse_fields(c, b"ERR Multiple condition flags specified")


cdef bint take_ttl_option(Call* c, uint32_t* at, bint sets, Request* r) noexcept nogil:
    cdef ExpiryWord word = expiry_word(c.arguments[at[0]])
    if r.has_ttl_option:
        return refuse_fields(
            c, b"ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified" if sets else
            b"ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified")
    r.has_ttl_option = True
    if word == EXPIRY_NONE:
        r.keeps, r.persists = sets, not sets
        return True
    at[0] += 1
    return take_field_end(c, word, c.arguments[at[0]], r) if at[0] < c.count else refuse_fields(c, b"ERR missing expire time")


cdef bint take_ex_request(Call* c, bint sets, Request* r) noexcept nogil:
    """Parse the arguments of HSETEX (with `sets`) or HGETEX."""
    cdef uint32_t i = 2
    cdef bint taken = True
    cdef Key word
    memset(r, 0, sizeof(Request))
    while taken and i < c.count:
        word = c.arguments[i]
        if is_word(word, b"fields"):
            taken = take_fields(c, &i, 2 if sets else 1, b"ERR invalid number of fields", r)
        elif expiry_word(word) != EXPIRY_NONE or is_word(word, b"keepttl" if sets else b"persist"):
            taken = take_ttl_option(c, &i, sets, r)
        elif sets and (is_word(word, b"fnx") or is_word(word, b"fxx")):
            taken = not r.conditions or refuse_fields(c, b"ERR Only one of FXX or FNX arguments can be specified")
            r.conditions = IF_NEW_FIELDS if is_word(word, b"fnx") else IF_OLD_FIELDS
        else:
            taken = refuse_unknown(c, word)
        i += 1
    return taken and (r.first != 0 or refuse_fields(c, b"ERR missing FIELDS argument"))


cdef inline bint is_allowed(Call* c, const Request* r) noexcept nogil:
    return not r.expires or r.end_ms <= c.now_ms or may_expire_fields(c)


# ------------------------------------------------------------------------------------------------------------- fields

cdef inline bint names_hash(Call* c) noexcept nogil:
    """Whether the key is a hash or does not exist. Returns False after a WRONGTYPE reply, or if the call is `full`."""
    cdef bint refused
    find_typed(c, c.arguments[1], TYPE_HASH, &refused)
    return not refused and not c.full


cdef bint find_field(Call* c, Key field, Element* element) noexcept nogil:
    """Find a live field. The hash is looked up again, because each change may move it."""
    return field_to_write(c, key_find(c.base, c.root, c.database, c.arguments[1]), field, element)


cdef inline int64_t end_of_field(Call* c, Key field) noexcept nogil:
    return field_end(c.base, field_ends_find(c.base, c.root, c.database, c.arguments[1]), field)


cdef bint end_field(Call* c, Key field, int64_t end_ms) noexcept nogil:
    """Set a field's expiry, or delete the field if `end_ms` has passed. Returns False if the store is full."""
    if end_ms <= c.now_ms:
        return changed(c, drop_element(&c.store.head, c.database, c.arguments[1], field))
    return changed(c, set_field_end(&c.store.head, c.database, c.arguments[1], field, end_ms))


cdef inline bint persist_field(Call* c, Key field) noexcept nogil:
    return changed(c, set_field_end(&c.store.head, c.database, c.arguments[1], field, NEVER))


cdef void announce_ends(Call* c, int64_t end_ms) noexcept nogil:
    if end_ms <= c.now_ms:
        announce_changes(c, b"hdel")
    else:
        announce(c, NOTIFY_HASH, b"hexpire", c.database, c.arguments[1])     # even if the expiry is unchanged


cdef inline bint is_met(const Request* r, int64_t old_ms) noexcept nogil:
    if old_ms == NEVER:
        return not r.conditions & (IF_TTL | IF_LATER)
    return not (
        r.conditions & IF_NO_TTL or (r.conditions & IF_LATER and r.end_ms <= old_ms)
        or (r.conditions & IF_EARLIER and r.end_ms >= old_ms))


# ----------------------------------------------------------------------------------------------------------- commands

cdef void expire_fields(Call* c, ExpiryWord word) noexcept nogil:
    cdef bint any = False
    cdef Element element
    cdef Request r
    cdef uint32_t i
    if not names_hash(c) or not take_expire_request(c, word, &r) or not is_allowed(c, &r):
        return
    reply_array(c, r.count)
    for i in range(r.first, r.first + r.count):
        if not find_field(c, c.arguments[i], &element):
            reply_integer(c, NO_FIELD)
        elif not is_met(&r, end_of_field(c, c.arguments[i])):
            reply_integer(c, NOT_MET)
        elif end_field(c, c.arguments[i], r.end_ms):
            reply_integer(c, DELETED if r.end_ms <= c.now_ms else CHANGED)
            any = True
        else:
            return
    if any:
        announce_ends(c, r.end_ms)


cdef void hexpire(Call* c) noexcept nogil:
    expire_fields(c, EXPIRY_EX)


cdef void hpexpire(Call* c) noexcept nogil:
    expire_fields(c, EXPIRY_PX)


cdef void hexpireat(Call* c) noexcept nogil:
    expire_fields(c, EXPIRY_EXAT)


cdef void hpexpireat(Call* c) noexcept nogil:
    expire_fields(c, EXPIRY_PXAT)


cdef void reply_ends(Call* c, int64_t unit_ms, bint relative) noexcept nogil:
    cdef Element element
    cdef int64_t end_ms
    cdef Request r
    cdef uint32_t i
    cdef bint refused
    cdef const Item* item = find_typed(c, c.arguments[1], TYPE_HASH, &refused)
    if refused or not take_only_fields(c, &r):
        return
    reply_array(c, r.count)
    for i in range(r.first, c.count):
        end_ms = end_of_field(c, c.arguments[i])
        if not peek_field(c, item, c.arguments[i], &element):
            reply_integer(c, NO_FIELD)
        elif end_ms == NEVER:
            reply_integer(c, NO_TTL)
        else:       # rounded up, unlike the TTL of a key
            reply_integer(c, ((end_ms - c.now_ms if relative else date_of_time(c, end_ms)) - 1) // unit_ms + 1)


cdef void httl(Call* c) noexcept nogil:
    reply_ends(c, 1000, True)


cdef void hpttl(Call* c) noexcept nogil:
    reply_ends(c, 1, True)


cdef void hexpiretime(Call* c) noexcept nogil:
    reply_ends(c, 1000, False)


cdef void hpexpiretime(Call* c) noexcept nogil:
    reply_ends(c, 1, False)


cdef void hpersist(Call* c) noexcept nogil:
    cdef Element element
    cdef Request r
    cdef uint32_t i
    if not names_hash(c) or not take_only_fields(c, &r):
        return
    reply_array(c, r.count)
    for i in range(r.first, c.count):
        if not find_field(c, c.arguments[i], &element):
            reply_integer(c, NO_FIELD)
        elif end_of_field(c, c.arguments[i]) == NEVER:
            reply_integer(c, NO_TTL)
        elif persist_field(c, c.arguments[i]):
            reply_integer(c, CHANGED)
        else:
            return


cdef inline bint reads_hash(Call* c) noexcept nogil:
    """Like `names_hash`, but counts a keyspace hit or miss although the command writes."""
    cdef bint refused
    read_typed(c, c.arguments[1], TYPE_HASH, &refused)
    return not refused and not c.full


cdef bint reply_field_value(Call* c, Key field) noexcept nogil:
    """Reply with the field's value, or nil. Returns whether the field exists."""
    cdef Element element
    if not find_field(c, field, &element):
        reply_nil(c)
        return False
    reply_bulk(c, element.value)
    return True


cdef void hgetdel(Call* c) noexcept nogil:
    cdef Request r
    cdef uint32_t i
    if not reads_hash(c) or not take_only_fields(c, &r):
        return
    reply_array(c, r.count)
    for i in range(r.first, c.count):
        if reply_field_value(c, c.arguments[i]) and not end_field(c, c.arguments[i], c.now_ms):
            return
    announce_changes(c, b"hdel")


cdef void hgetex(Call* c) noexcept nogil:
    cdef bint any = False
    cdef Request r
    cdef uint32_t i
    if not reads_hash(c) or not take_ex_request(c, False, &r) or not is_allowed(c, &r):
        return
    reply_array(c, r.count)
    for i in range(r.first, r.first + r.count):
        if reply_field_value(c, c.arguments[i]):
            any = True
            if (r.persists and not persist_field(c, c.arguments[i])) or (
                    r.expires and not end_field(c, c.arguments[i], r.end_ms)):
                return
    if r.persists:
        announce_changes(c, b"hpersist")
    elif r.expires and any:
        announce_ends(c, r.end_ms)


cdef bint fields_are_as_asked(Call* c, const Request* r) noexcept nogil:
    """Whether the fields meet HSETEX's condition FNX or FXX.

    The fields are looked up even without a condition, because the lookup removes expired fields and their TTLs.
    """
    cdef Element element
    cdef uint32_t i
    for i in range(r.count):
        if find_field(c, c.arguments[r.first + 2 * i], &element) != (r.conditions == IF_OLD_FIELDS) and r.conditions:
            return False
    return True


cdef void hsetex(Call* c) noexcept nogil:
    cdef Request r
    cdef uint32_t i
    if not take_ex_request(c, True, &r) or not names_hash(c) or not is_allowed(c, &r):
        return
    if not fields_are_as_asked(c, &r):
        reply_integer(c, 0)
        return
    for i in range(r.first, r.first + 2 * r.count, 2):
        if not changed(c, put_element(
                &c.store.head, c.database, c.arguments[1], TYPE_HASH, c.arguments[i], c.arguments[i + 1])) or not (
                r.has_ttl_option or persist_field(c, c.arguments[i])):
            return
    announce_changes(c, b"hset")
    if r.expires:
        for i in range(r.first, r.first + 2 * r.count, 2):
            if not end_field(c, c.arguments[i], r.end_ms):
                return
        announce_ends(c, r.end_ms)
    reply_integer(c, 1)


cdef uint32_t CHANGES = FLAG_WRITE | FLAG_FAST | FLAG_MANY

declare(b"hexpire", hexpire, -6, CHANGES | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"7.4.0",
        b"Sets the TTL of fields in seconds.")
declare(b"hexpireat", hexpireat, -6, CHANGES | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"7.4.0",
        b"Sets when fields expire, in seconds of Unix time.")
declare(b"hexpiretime", hexpiretime, -5, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"7.4.0",
        b"Returns when fields expire, in seconds of Unix time.")
declare(b"hgetdel", hgetdel, -5, CHANGES, 1, 1, 1, GROUP_HASH, b"8.0.0", b"Returns the values of fields and deletes them.")
declare(b"hgetex", hgetex, -5, CHANGES, 1, 1, 1, GROUP_HASH, b"8.0.0", b"Returns the values of fields and sets their TTL.")
declare(b"hpersist", hpersist, -5, CHANGES | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"7.4.0", b"Removes the TTL of fields.")
declare(b"hpexpire", hpexpire, -6, CHANGES | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"7.4.0",
        b"Sets the TTL of fields in milliseconds.")
declare(b"hpexpireat", hpexpireat, -6, CHANGES | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"7.4.0",
        b"Sets when fields expire, in milliseconds of Unix time.")
declare(b"hpexpiretime", hpexpiretime, -5, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"7.4.0",
        b"Returns when fields expire, in milliseconds of Unix time.")
declare(b"hpttl", hpttl, -5, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"7.4.0",
        b"Returns the remaining TTL of fields in milliseconds.")
declare(b"hsetex", hsetex, -6, CHANGES | FLAG_GROWS | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"8.0.0",
        b"Sets fields and their TTL.")
declare(b"httl", httl, -5, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_HASH, b"7.4.0",
        b"Returns the remaining TTL of fields in seconds.")
