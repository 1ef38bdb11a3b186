"""Targets: what a client sends.

`resp`   the first byte says whether the client is known, how tight the limits are and how the rest of the input is cut into
         pieces. The same requests and the same end come out whatever the pieces; what is incomplete is not written to;
         what came out, sent again as arrays, comes out again; numbers mean the same to both parsers of numbers.
`redis`  a stream of requests, each carried out by a leader: the answer is one whole reply, what was changed is an entry, and a
         follower that applies it has the same state.
"""

from libc.stdint cimport int32_t, int64_t, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport free
from libc.string cimport memcmp, memcpy, memset, strcmp

from tenure._core.blob cimport Blob, blob_release
from tenure._core.vec cimport Vec
from tenure._dev.fuzz.kit cimport digest_bytes, digest_number, exact_copy, next_random
from tenure._net.resp cimport (
    RESP_ERROR, RESP_MEMORY, RESP_MORE, RESP_REQUEST, RespArgument, RespLimits, RespParser, RespState, emit_array, emit_bulk,
    resp_format, resp_integer, resp_next, resp_parse, resp_release, resp_wanted,
)
from tenure._redis.call cimport FLAG_READ, Call, parse_integer, spell_integer
from tenure._redis.execute cimport check_request, execute_read, execute_atomic_write
from tenure._store.changes cimport EFFECT_KINDS
from tenure._store.eviction cimport evict
from tenure._store.node cimport Key, Root
from tenure._store.store cimport (
    APPLIED, Store, store_apply, store_digest, store_entry, store_lead, store_logged, store_new, store_release,
)
from tenure._store.versions cimport versions_pin, versions_tidy, versions_unpin

cdef enum:
    BYTE_BY_BYTE = 512          # longer input is not fed byte by byte
    DIGITS = 20

# How a stream ended and what it contained, as one number each.
cdef struct Outcome:
    RespState state
    uint64_t requests
    uint64_t digest             # of the requests, their arguments and how each came
    uint64_t taken              # bytes
    char error[96]


cdef void set_limits(RespLimits* limits, uint8_t choice) noexcept nogil:
    limits.arguments = 8 if choice & 1 else 1048576
    limits.argument_bytes = 64 if choice & 2 else 536870912
    limits.request_bytes = 200 if choice & 4 else 1073741824


cdef const char* judge_number(const char* text, size_t size) noexcept nogil:
    cdef int64_t one = 0, other = 0
    cdef char written[DIGITS]
    cdef char again[32]
    cdef uint32_t count
    cdef Key key
    key.bytes = text
    key.size = <uint32_t> size
    if resp_integer(text, size, &one) != parse_integer(key, &other) or one != other:
        return b"a request and the store read a number differently"
    if size and resp_integer(text, size, &one):
        count = resp_format(one, written)
        if count != size or memcmp(written, text, size) != 0 or spell_integer(one, again) != count:
            return b"a number is not written as it was read"
    return NULL


cdef const char* take_request(RespParser* p, const char* data, size_t size, Outcome* outcome, Vec[char]* again) noexcept nogil:
    cdef size_t i, behind = 0
    cdef RespArgument* argument
    cdef const char* violation = NULL
    if p.at == 0 or p.at > size:
        return b"a request takes nothing, or more than there is"
    outcome.requests += 1
    outcome.digest = digest_number(outcome.digest, p.arguments.size * 2 + (1 if p.inline_request else 0))
    if again != NULL and p.arguments.size:
        emit_array(again, <int64_t> p.arguments.size)
    for i in range(p.arguments.size):
        argument = &p.arguments.data[i]
        if argument.offset < behind or argument.offset > p.at or argument.size > p.at - argument.offset:
            return b"an argument stands outside of its request, or overlaps another"
        behind = argument.offset + argument.size
        outcome.digest = digest_bytes(outcome.digest, data + argument.offset, argument.size)
        if again != NULL:
            emit_bulk(again, data + argument.offset, argument.size)
            if violation == NULL:
                violation = judge_number(data + argument.offset, argument.size)
    return violation


cdef const char* run_parser(
        const char* data, size_t size, const RespLimits* limits, bint authenticated, uint32_t pieces, Outcome* outcome,
        Vec[char]* again) noexcept nogil:
    """Feed the input in pieces: 0 all at once, 1 byte by byte, any other number is the seed of their lengths."""
    cdef RespParser p
    cdef Vec[char] kept
    cdef const char* violation = NULL
    cdef char* copy
    cdef size_t fed = 0, piece, wanted = 0, count
    cdef uint32_t random = pieces
    cdef RespState state = RESP_MORE
    memset(&p, 0, sizeof(p))
    memset(&kept, 0, sizeof(kept))
    memset(outcome, 0, sizeof(Outcome))
    resp_next(&p)
    while violation == NULL and state == RESP_MORE and fed < size:
        piece = size - fed if pieces == 0 else 1 if pieces == 1 else 1 + next_random(&random) % 24
        piece = min(piece, size - fed)
        if not kept.reserve(kept.size + piece):
            break
        memcpy(kept.data + kept.size, data + fed, piece)
        kept.size += piece
        fed += piece
        while violation == NULL:
            count = kept.size
            copy = exact_copy(kept.data, count)
            if copy == NULL:
                break
            state = resp_parse(&p, copy, count, limits, authenticated)
            if state == RESP_REQUEST:
                if wanted > piece:
                    violation = b"a request is whole though the parser asked for more"
                else:
                    violation = take_request(&p, copy, count, outcome, again)
                    outcome.taken += p.at
                    kept.remove(0, p.at)
                    resp_next(&p)
            elif state == RESP_MORE and memcmp(copy, kept.data, count) != 0:
                violation = b"input was changed before the request was whole"
            if state == RESP_MORE:
                if p.at > count or p.looked > count - p.at:
                    violation = b"the parser is ahead of its input"
                wanted = resp_wanted(&p, count)
            else:
                wanted = 0
            free(copy)
            if state != RESP_REQUEST:
                break
            piece = 0
    outcome.state = state
    if state == RESP_ERROR:
        memcpy(outcome.error, p.error, sizeof(p.error))
        if p.error[0] == 0 or p.error[sizeof(p.error) - 1] != 0:
            violation = b"an error without a text"
    resp_release(&p)
    kept.release()
    return violation


cdef bint same(const Outcome* one, const Outcome* other) noexcept nogil:
    return (
        one.state == other.state and one.requests == other.requests and one.digest == other.digest
        and one.taken == other.taken and strcmp(one.error, other.error) == 0
    )


cdef const char* judge_again(const Vec[char]* again, uint64_t requests) noexcept nogil:
    """Send the parsed requests again as arrays, without limits."""
    cdef RespLimits limits
    cdef Outcome once, twice
    cdef Vec[char] more
    cdef const char* violation
    set_limits(&limits, 0)
    memset(&more, 0, sizeof(more))
    violation = run_parser(again.data, again.size, &limits, True, 0, &once, &more)
    if violation == NULL and (once.state != RESP_MORE or once.taken != again.size):
        violation = b"requests written as arrays do not parse"
    if violation == NULL and (more.size != again.size or (more.size and memcmp(more.data, again.data, more.size) != 0)):
        violation = b"requests written as arrays come out as others"
    if violation == NULL:
        violation = run_parser(again.data, again.size, &limits, True, 7, &twice, NULL)
        if violation == NULL and not same(&once, &twice):
            violation = b"requests written as arrays depend on how they are cut"
    more.release()
    return violation


cdef const char* fuzz_resp(const char* data, size_t size, uint64_t* accepted) noexcept nogil:
    cdef RespLimits limits
    cdef Outcome whole, cut
    cdef Vec[char] again
    cdef const char* violation
    cdef uint8_t choice
    cdef bint authenticated
    if size == 0:
        return NULL
    choice = <uint8_t> data[0]
    authenticated = (choice & 8) == 0
    set_limits(&limits, choice & 7)
    data += 1
    size -= 1
    memset(&again, 0, sizeof(again))
    violation = run_parser(data, size, &limits, authenticated, 0, &whole, &again)
    if violation == NULL:
        violation = run_parser(data, size, &limits, authenticated, 2 + (choice >> 4), &cut, NULL)
        if violation == NULL and not same(&whole, &cut):
            violation = b"requests depend on how the input is cut"
    if violation == NULL and size <= BYTE_BY_BYTE:
        violation = run_parser(data, size, &limits, authenticated, 1, &cut, NULL)
        if violation == NULL and not same(&whole, &cut):
            violation = b"requests depend on whether the input comes byte by byte"
    if violation == NULL and whole.state == RESP_MEMORY:
        violation = b"a small input asked for too much memory"
    if violation == NULL and again.size:
        violation = judge_again(&again, whole.requests)
    accepted[0] += whole.requests
    again.release()
    return violation


# ---- commands

cdef bint reply_at(const char* data, size_t size, size_t* at, int depth) noexcept nogil:
    """Skips one reply. False if there is none."""
    cdef size_t begin = at[0], end = at[0]
    cdef int64_t number = 0, items
    cdef char mark
    if begin >= size or depth > 8:
        return False
    mark = data[begin]
    while end + 1 < size and not (data[end] == c"\r" and data[end + 1] == c"\n"):
        if data[end] == c"\n":
            return False
        end += 1
    if end + 1 >= size:
        return False
    at[0] = end + 2
    if mark == c"+" or mark == c"-" or mark == c"_" or mark == c"," or mark == c"#":
        return True
    if not resp_integer(data + begin + 1, end - begin - 1, &number):
        return False
    if mark == c":":
        return True
    if number < 0:
        return number == -1 and (mark == c"$" or mark == c"*")
    if mark == c"$" or mark == c"=":
        if <uint64_t> number + 2 > size - at[0] or memcmp(data + at[0] + number, b"\r\n", 2) != 0:
            return False
        at[0] += <size_t> number + 2
        return True
    if mark != c"*" and mark != c"%" and mark != c"~":
        return False
    items = number * 2 if mark == c"%" else number
    while items > 0:
        if not reply_at(data, size, at, depth + 1):
            return False
        items -= 1
    return True


cdef struct Pair:
    Store* leader
    Store* follower
    uint64_t index


cdef const char* commit(Pair* pair) noexcept nogil:
    cdef bint failed
    cdef Blob* entry = store_entry(pair.leader, &failed)
    cdef const char* violation = NULL
    if failed:
        violation = b"memory ran out in a small entry"
    if entry == NULL:
        return violation
    pair.index += 1
    if not store_logged(pair.leader, pair.index) or store_apply(
            pair.leader, pair.index, 1, entry.bytes(), entry.size) != APPLIED:
        violation = b"a leader cannot publish what it evaluated"
    elif store_apply(pair.follower, pair.index, 1, entry.bytes(), entry.size) != APPLIED:
        violation = b"a follower cannot apply what was evaluated"
    elif store_digest(pair.leader) != store_digest(pair.follower):
        violation = b"applying does not come to what evaluating did"
    blob_release(entry)
    versions_tidy(pair.leader.versions, 100000)
    versions_tidy(pair.follower.versions, 100000)
    return violation


cdef const char* carry_out(
        Pair* pair, const Key* arguments, uint32_t count, int64_t now_ms, int32_t protocol, Vec[char]* out) noexcept nogil:
    cdef const Root* root
    cdef int32_t slot
    cdef bint done = False
    cdef Call c
    memset(&c, 0, sizeof(c))
    c.command = check_request(arguments, count, out)
    if c.command == NULL:
        return NULL
    if c.command.run == NULL:
        emit_array(out, 0)     # a session command, and there is no session here
        return NULL
    c.arguments = arguments
    c.count = count
    c.protocol = protocol
    c.reply = out
    if c.command.flags & FLAG_READ:
        root = versions_pin(pair.leader.versions, &slot)
        done = execute_read(&c, pair.leader.versions.base, root, now_ms)
        versions_unpin(pair.leader.versions, slot)
    if not done:
        execute_atomic_write(&c, pair.leader, now_ms)
        evict(pair.leader, now_ms)
    if c.lost:
        return b"memory ran out in a small reply"
    return commit(pair)


cdef const char* fuzz_redis(const char* data, size_t size, uint64_t* accepted) noexcept nogil:
    cdef RespParser p
    cdef RespLimits limits
    cdef Vec[Key] arguments
    cdef Vec[char] out
    cdef Key argument
    cdef Pair pair
    cdef char* copy
    cdef const char* violation = NULL
    cdef size_t at = 0, i, end
    cdef int64_t now_ms = 1000
    cdef int32_t protocol
    if size == 0:
        return NULL
    protocol = 3 if data[0] & 1 else 2
    copy = exact_copy(data + 1, size - 1)
    size -= 1
    pair.leader = store_new(0)
    pair.follower = store_new(0)
    pair.index = 0
    memset(&p, 0, sizeof(p))
    memset(&arguments, 0, sizeof(arguments))
    memset(&out, 0, sizeof(out))
    set_limits(&limits, 0)
    resp_next(&p)
    if pair.leader != NULL:
        pair.leader.started.is_hosted = True
        store_lead(pair.leader, 1, 0)
        pair.leader.head.kinds = EFFECT_KINDS - 1
    while copy != NULL and pair.leader != NULL and pair.follower != NULL and violation == NULL:
        if resp_parse(&p, copy + at, size - at, &limits, True) != RESP_REQUEST:
            break
        arguments.clear()
        for i in range(p.arguments.size):
            argument.bytes = copy + at + p.arguments.data[i].offset
            argument.size = p.arguments.data[i].size
            if not arguments.push(argument):
                break
        if arguments.size and arguments.size == p.arguments.size:
            accepted[0] += 1
            out.clear()
            violation = carry_out(&pair, arguments.data, <uint32_t> arguments.size, now_ms, protocol, &out)
            end = 0
            if violation == NULL and (not reply_at(out.data, out.size, &end, 0) or end != out.size):
                violation = b"the answer to a request is not one whole reply"
        at += p.at
        now_ms += 1
        resp_next(&p)
    resp_release(&p)
    arguments.release()
    out.release()
    store_release(pair.leader)
    store_release(pair.follower)
    free(copy)
    return violation
