"""The commands with which a client that has no copy of the store reads several keys at one instant.

A read succeeds only if the client's earlier reads (its *read set*) are unchanged in the state that answers it. So a series of
calls sees one consistent state, and each call may go to another member. On request, a member also *pins* that state, and
answers the later calls from there (_store/state/client_pins.pxd), so that they cannot fail.

    TENURE.READ read_set first end order most
        read_set: a transaction's request without its writes (_store/transaction.pxd); end "": no limit
        order: + or -; or k, which is + with empty values; or t, with the remaining TTLs (release b13d4274 reads it as +)
        -> keys and values (nil for a collection); then the state's version, the number of keys in this page,
           and the next key or nil. If `most` is 0: only the version and the number of live keys in the range. They
           are counted at the logged time, as a commit does; with k, at the current time, as a listing does
        -> or the error CHANGED, which ends with the position of the read set's first changed read
    TENURE.LOOK read_set [key ...]
        -> the value of each key (nil if it is missing, 0 for a collection); then the state's version, the position of the
           read set's first changed read or -1, that of its first claimed read or -1, and the `Activity` since its version
           (_store/views/read_sets.pxd). A claim on the read set is only reported; TENURE.READ waits for it
    In both, a `PinRequest` may follow the read set. Release b13d4274 ignores it. TENURE.LOOK then fails like TENURE.READ.
        -> an array with the page, or with only the values; the state's version; the reader's time; and a `PinOutcome`
    TENURE.LASTING key [key ...]
        -> the value of each key, nil if it is missing, or 0 if a client must not keep it under a lease: it has a TTL, or is
           large or a collection (_store/client_leases.pyx). The reply ends early once it is about a page long
"""

from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memcpy
from libcpp.atomic cimport memory_order_relaxed

from tenure._redis.compiled cimport (
    FLAG_NO_MULTI, FLAG_NO_SCRIPT, FLAG_READ, GROUP_SERVER, Call, check_unclaimed_range, declare, has_expired,
    insert_array_header, is_keyword, parse_integer_or_reply, read_key, record_write_result, reply_array, reply_bulk,
    reply_error, reply_integer, reply_nil, report_claim,
)
from tenure._store.compiled cimport LANGUAGE_TRANSACTION, find_journal
from tenure._store.state.compiled cimport (
    PIN_DURATION_COUNT, PIN_FOR_PAGE, PIN_NOT_NEEDED, TYPE_STRING, ClientPin, Store, client_pins_add, client_pins_enter,
    client_pins_leave, count_live_keys, expired_count, expiry_of, record_read, store_confirm_expiries, value_bytes,
)
from tenure._store.tree.compiled cimport (
    BY_KEY, Cursor, Item, Key, Reader, Root, cursor_item, cursor_last, cursor_next, cursor_previous, cursor_seek,
    cursor_select, decode_varint, item_key, key_compare, make_reader, space_at,
)
from tenure._store.views.compiled cimport (
    ReadSetWalk, Validation, count_unchanged_reads, find_read_set_claim, next_read_set_read, validate_read_set, walk_read_set,
)

cdef enum:
    MAX_SKIPPED_KEYS = 50_000   # the maximum number of expired keys that one page skips
    READ_FAILED = -1            # the reply is an error, or the call is undecided

cdef enum PageEnd:
    PAGE_LAST = 0               # also for a reply that is no page
    PAGE_FULL = 1               # it has as many keys as the client has asked for, and more follow
    PAGE_CUT = 2                # it has fewer, and more follow

cdef enum PinLocation:
    PIN_ON_MEMBER = 1           # the member that the client is connected to
    PIN_ON_LEADER = 2           # for a client whose reads are all evaluated by the leader

cdef enum PinOutcome:
    PIN_MISSING = 0
    PIN_KEPT = 1
    PIN_ASK_AGAIN = 2           # the leader has answered from its head, which is not committed, and so cannot be pinned

cdef packed struct PinRequest:
    int64_t time_ms             # the time of the reader's first reply, or 0. Keys that expire later stay readable.
    uint8_t durations[3]        # for each `PageEnd`, the `PinDuration` for which the state is needed
    uint8_t location            # a `PinLocation`. It is not 0, unlike the last byte of a read set.

# Replies from `c.root`, and returns a `PageEnd` or READ_FAILED. TTLs are counted from `clock_ms`.
ctypedef int (*CheckedRead)(Call* c, int64_t clock_ms) noexcept nogil


cdef Reader open_read_set(Key read_set, uint32_t database) noexcept nogil:
    """Return a reader at the read set's version. It has failed if this is no read set of `database`."""
    cdef Reader r = make_reader(read_set.bytes, read_set.size)
    if decode_varint(&r) != LANGUAGE_TRANSACTION or decode_varint(&r) != database:
        r.failed = True
    return r


cdef bint read_set_is_unchanged(Call* c, Key read_set) noexcept nogil:
    """Whether everything in the read set is unchanged since the client read it. If not, reply with an error."""
    cdef Reader r = open_read_set(read_set, c.database)
    cdef Reader start = r
    cdef bint changed = False
    cdef int64_t position = 0
    cdef char text[96]
    if c.store != NULL and not record_write_result(c, store_confirm_expiries(c.store, c.database)):
        return False
    if not r.failed:
        position = <int64_t>count_unchanged_reads(c.base, c.root, c.database, &r, &changed)
    if r.failed:
        reply_error(c, b"ERR not a read set")
    elif changed:
        snprintf(text, sizeof(text), b"CHANGED what was read before has changed since, at position %lld", <long long>position)
        reply_error(c, text)
    elif c.database == 0:
        report_claim(c, find_read_set_claim(c.base, c.root, start, Key(NULL, 0), &position))
    return not r.failed and not changed and not c.undecided


cdef void begin_page(Call* c, Cursor* at, Key first, Key end, bint backwards) noexcept nogil:
    cdef uint32_t tree = c.root.databases[c.database].keys
    if not backwards:
        cursor_seek(at, c.base, tree, first)
        return
    at.depth = 0
    if end.size:
        cursor_seek(at, c.base, tree, end)
    if at.depth:
        cursor_previous(at)
    else:
        cursor_last(at, c.base, tree)


cdef inline bint is_past_range(Key key, Key first, Key end, bint backwards) noexcept nogil:
    """Whether `key` lies beyond the requested range, in the direction of the scan."""
    if backwards:
        return key_compare(key, first) < 0
    return end.size != 0 and key_compare(key, end) >= 0


cdef inline bint has_unconfirmed_expiry(const Call* c) noexcept nogil:
    """Only a read can find one, since the leader confirms expiries before it evaluates the command."""
    cdef uint64_t confirmed = expired_count(c.base, c.root, c.database, <int64_t>c.root.time_ms)
    return c.store == NULL and expired_count(c.base, c.root, c.database, c.now_ms) > confirmed


cdef void check_unclaimed_page(Call* c, Key first, Key end, bint backwards, const Item* following) noexcept nogil:
    """Check the part of a range that a page covers. `following` is the item after the page, or null after the last page."""
    if following != NULL and backwards:
        first = item_key(following, BY_KEY)
    elif following != NULL:
        end = item_key(following, BY_KEY)
    check_unclaimed_range(c, first, end)


cdef int read_page(Call* c, int64_t clock_ms) noexcept nogil:
    cdef Key first = c.arguments[2], end = c.arguments[3], key
    cdef bint backwards = is_keyword(c.arguments[4], b"-")
    cdef bint keys_only = is_keyword(c.arguments[4], b"k"), has_ttls = is_keyword(c.arguments[4], b"t")
    cdef size_t begin = c.reply.size, page
    cdef uint64_t shown = 0, skipped = 0
    cdef const Item* item
    cdef int64_t most
    cdef Cursor at
    if not parse_integer_or_reply(c, c.arguments[5], &most) or not read_set_is_unchanged(c, c.arguments[1]):
        return READ_FAILED
    if most == 0:
        if keys_only and has_unconfirmed_expiry(c):
            c.undecided = True
            return READ_FAILED
        check_unclaimed_range(c, first, end if end.size else Key(NULL, 0))
        reply_array(c, 2)
        reply_integer(c, <int64_t>c.root.version)
        reply_integer(c, <int64_t>count_live_keys(c.base, c.root, c.database, first, &end if end.size else NULL))
        return PAGE_LAST
    page = c.reply.size
    begin_page(c, &at, first, end, backwards)
    item = cursor_item(&at)
    while item != NULL:
        key = item_key(item, BY_KEY)
        if is_past_range(key, first, end, backwards):
            item = NULL
            break
        if <int64_t>shown == most or skipped == MAX_SKIPPED_KEYS or c.reply.size - begin > PAGE_BYTES:
            break
        if has_expired(c, expiry_of(item)):
            if c.undecided:
                return READ_FAILED
            skipped += 1
        else:
            reply_bulk(c, key)
            if has_ttls:
                reply_integer(c, max(expiry_of(item) - clock_ms, 0) if expiry_of(item) else -1)
            elif item.type == TYPE_STRING:
                reply_bulk(c, Key(key.bytes, 0) if keys_only else value_bytes(c.base, item))
            else:
                reply_nil(c)
            shown += 1
            # A lookup of a value is an access, and a listing is not.
            if c.read_log != NULL and most == 1 and end.size == key.size + 1 and not has_ttls:
                record_read(c.read_log, c.database, key)
        if backwards:
            cursor_previous(&at)
        else:
            cursor_next(&at)
        item = cursor_item(&at)
    check_unclaimed_page(c, first, end if end.size else Key(NULL, 0), backwards, item)
    reply_integer(c, <int64_t>c.root.version)
    reply_integer(c, <int64_t>shown)
    if item == NULL:
        reply_nil(c)
    else:
        reply_bulk(c, item_key(item, BY_KEY))
    insert_array_header(c, page, 2 * shown + 3)
    return PAGE_LAST if item == NULL else PAGE_FULL if <int64_t>shown == most else PAGE_CUT


cdef void reply_values(Call* c) noexcept nogil:
    cdef const Item* item
    cdef uint32_t i
    for i in range(2, c.count):
        item = read_key(c, c.arguments[i])
        if item == NULL:
            reply_nil(c)
        elif item.type == TYPE_STRING:
            reply_bulk(c, value_bytes(c.base, item))
        else:
            reply_integer(c, 0)


cdef int read_values(Call* c, int64_t clock_ms) noexcept nogil:
    if not read_set_is_unchanged(c, c.arguments[1]):
        return READ_FAILED
    reply_array(c, c.count - 2)
    reply_values(c)
    return PAGE_LAST


cdef void read_and_validate(Call* c) noexcept nogil:
    cdef const Store* store = c.read_store if c.store == NULL else c.store
    cdef Reader r = open_read_set(c.arguments[1], 0)
    cdef size_t begin = c.reply.size
    reply_array(c, c.count + 2)
    reply_values(c)
    cdef Validation result = validate_read_set(c.base, c.root, find_journal(store) if store != NULL else NULL, &r)
    if r.failed or c.database != 0:
        c.reply.size = begin
        reply_error(c, b"ERR not a read set")
        return
    reply_integer(c, <int64_t>c.root.version)
    reply_integer(c, result.changed)
    reply_integer(c, result.claimed)
    reply_integer(c, result.activity)


# ---------------------------------------------------------------------------------------------------------------- pins

cdef bint parse_pin_request(const Call* c, PinRequest* request, uint64_t* version) noexcept nogil:
    """Return whether the read set ends with a valid request. `version` receives the read set's version."""
    cdef Key read_set = c.arguments[1]
    if read_set.size == 0 or read_set.bytes[read_set.size - 1] not in (PIN_ON_MEMBER, PIN_ON_LEADER) or c.database != 0:
        return False
    cdef ReadSetWalk w = walk_read_set(open_read_set(read_set, 0))
    while next_read_set_read(&w):
        pass
    if w.reader.failed or <size_t>(w.reader.end - w.reader.at) != 1 + sizeof(PinRequest):     # 1: the number of writes
        return False
    memcpy(request, w.reader.at + 1, sizeof(PinRequest))
    version[0] = w.version
    return max(request.durations[0], request.durations[1], request.durations[2]) < PIN_DURATION_COUNT


cdef void check_later_pages(Call* c, Key first, Key end) noexcept nogil:
    """Make the call undecided if a later page would be. Once a state is old, its claims and expiries cannot be decided."""
    cdef uint64_t confirmed = expired_count(c.base, c.root, 0, <int64_t>c.root.time_ms), _i
    cdef Cursor at
    cdef Key key
    if not check_unclaimed_range(c, first, end if end.size else Key(NULL, 0)) or not has_unconfirmed_expiry(c):
        return
    cursor_select(&at, c.base, c.root.databases[0].expiries, confirmed)
    for _i in range(expired_count(c.base, c.root, 0, c.now_ms) - confirmed):
        key = item_key(cursor_item(&at), BY_KEY)
        if key_compare(key, first) >= 0 and not is_past_range(key, first, end, False):
            c.undecided = True
            return
        cursor_next(&at)


cdef int read_state(Call* c, const Root* root, CheckedRead read, const PinRequest* request) noexcept nogil:
    """Reply from `root`. Returns the `PinDuration` for which that state is needed, or READ_FAILED."""
    cdef const Root* newest = c.root
    cdef int64_t clock_ms = c.now_ms
    c.root, c.undecided, c.has_claimed_key = root, False, False
    if c.store == NULL and request.time_ms:
        c.now_ms = max(request.time_ms, <int64_t>root.time_ms)
    cdef int end = read(c, clock_ms)
    if end != READ_FAILED and request.durations[end] >= PIN_FOR_PAGE and read == read_page:
        check_later_pages(c, c.arguments[2], c.arguments[3])
    c.root, c.now_ms = newest, clock_ms
    if end == READ_FAILED or c.undecided:
        return READ_FAILED
    return request.durations[end]


cdef void end_pinned_reply(Call* c, size_t begin, const PinRequest* request, uint64_t version, int outcome) noexcept nogil:
    reply_integer(c, <int64_t>version)
    reply_integer(c, request.time_ms or c.now_ms)
    reply_integer(c, outcome)
    insert_array_header(c, begin, 4)


cdef void read_and_pin(
        Call* c, Store* store, const Root* newest, CheckedRead read, const PinRequest* request,
        uint64_t version) noexcept nogil:
    """Reply from the pinned state of `version` if possible, or else from the published state `newest`, and pin that."""
    cdef ClientPin* pin = client_pins_enter(&store.pins, version) if request.time_ms else NULL
    cdef size_t begin = c.reply.size
    cdef int duration
    if pin != NULL:
        duration = read_state(c, &pin.hold.root, read, request)
        client_pins_leave(&store.pins, pin, max(duration, <int>PIN_NOT_NEEDED))
        if duration != READ_FAILED:
            end_pinned_reply(c, begin, request, version, PIN_KEPT)
            return
        c.reply.size = begin
    duration = read_state(c, newest, read, request)
    if duration != READ_FAILED:
        end_pinned_reply(
            c, begin, request, newest.version,
            PIN_KEPT if duration and client_pins_add(&store.pins, store.versions, newest, duration) else PIN_MISSING)


cdef void evaluate_with_pin(Call* c, CheckedRead read, const PinRequest* request, uint64_t version) noexcept nogil:
    """Evaluate a read on the leader.

    The published state may lack acknowledged writes that the head has. It is new enough for a reader that has had a reply
    already, because a reply is sent only after its state has been published.
    """
    cdef Store* store = c.store
    cdef size_t begin = c.reply.size
    # relaxed: this thread stores `published`
    cdef const Root* published = <const Root*>space_at(c.base, store.versions.shared.published.load(memory_order_relaxed))
    if request.location == PIN_ON_LEADER and (request.time_ms or published.version == c.root.version):
        c.store = NULL
        read_and_pin(c, store, published, read, request, version)
        c.store = store
        if not c.undecided:
            return
        c.reply.size = begin
    cdef int duration = read_state(c, c.root, read, request)
    if duration != READ_FAILED:
        end_pinned_reply(c, begin, request, c.root.version, PIN_ASK_AGAIN if duration else PIN_MISSING)


cdef bint try_read_with_pin(Call* c, CheckedRead read) noexcept nogil:
    """Run the command if it has a `PinRequest`. Otherwise return False."""
    cdef PinRequest request
    cdef uint64_t version
    if not parse_pin_request(c, &request, &version):
        return False
    if c.store != NULL:
        evaluate_with_pin(c, read, &request, version)
    elif c.read_store != NULL:
        read_and_pin(c, <Store*>c.read_store, c.root, read, &request, version)
    else:
        c.undecided = True
    return True


cdef void tenure_read(Call* c) noexcept nogil:
    if not try_read_with_pin(c, read_page):
        read_page(c, c.now_ms)


cdef void tenure_look(Call* c) noexcept nogil:
    if not try_read_with_pin(c, read_values):
        read_and_validate(c)


cdef void tenure_lasting(Call* c) noexcept nogil:
    cdef size_t begin = c.reply.size
    cdef const Item* item
    cdef uint32_t i = 1
    while i < c.count and c.reply.size - begin <= PAGE_BYTES:
        item = read_key(c, c.arguments[i])
        if item == NULL:
            reply_nil(c)
        elif item.type == TYPE_STRING and expiry_of(item) == 0 and value_bytes(c.base, item).size <= PAGE_BYTES:
            reply_bulk(c, value_bytes(c.base, item))
        else:
            reply_integer(c, 0)
        i += 1
    insert_array_header(c, begin, i - 1)


declare(b"tenure.lasting", tenure_lasting, -2, FLAG_READ | FLAG_NO_SCRIPT | FLAG_NO_MULTI, 0, 0, 0, GROUP_SERVER, b"7.0.0",
        b"Returns values that only a write can change, for tenure's own clients.")
declare(b"tenure.look", tenure_look, -2, FLAG_READ | FLAG_NO_SCRIPT | FLAG_NO_MULTI, 0, 0, 0, GROUP_SERVER, b"7.0.0",
        b"Checks earlier reads, for tenure's own clients.")
declare(b"tenure.read", tenure_read, 6, FLAG_READ | FLAG_NO_SCRIPT | FLAG_NO_MULTI, 0, 0, 0, GROUP_SERVER, b"7.0.0",
        b"Returns keys in order, for tenure's own clients.")
