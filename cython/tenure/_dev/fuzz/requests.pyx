"""Target `resp`: the request parser. Thread-safe.

The first byte selects authentication, the limits and how the rest is split into chunks. The results must not depend on the
chunking, and incomplete input must not be modified. Parsed requests must round-trip as arrays, and the two integer parsers
must agree.
"""

from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport free
from libc.string cimport memcmp, memcpy, memset, strcmp

from tenure._core.vec cimport Vec
from tenure._net.compiled cimport (
    RESP_COMPLETE, RESP_ERROR, RESP_INCOMPLETE, RESP_OUT_OF_MEMORY, RespArgument, RespLimits, RespParser, RespState,
    emit_array, emit_bulk, resp_format_integer, resp_missing_bytes, resp_parse, resp_parse_integer, resp_release,
    resp_reset,
)
from tenure._redis.compiled cimport format_redis_integer, parse_integer
from tenure._store.tree.compiled cimport Key

cdef enum:
    MAX_BYTEWISE_INPUT = 512    # longer input is not fed byte by byte
    NUMBER_BUFFER_BYTES = 20

# A summary of a parsed stream.
cdef struct ParseSummary:
    RespState state
    uint64_t requests
    uint64_t digest             # covers each request's arguments and format
    uint64_t consumed_bytes     # bytes consumed
    char error[96]


cdef void set_limits(RespLimits* limits, uint8_t choice) noexcept nogil:
    limits.arguments = 8 if choice & 1 else 1_048_576
    limits.argument_bytes = 64 if choice & 2 else 536_870_912
    limits.request_bytes = 200 if choice & 4 else 1_073_741_824


cdef const char* check_number(const char* text, size_t size) noexcept nogil:
    cdef int64_t one = 0, other = 0
    cdef char written[NUMBER_BUFFER_BYTES]
    cdef char again[32]
    cdef uint32_t count
    cdef Key key
    key.bytes = text
    key.size = <uint32_t> size
    if resp_parse_integer(text, size, &one) != parse_integer(key, &other) or one != other:
        return b"a request and the store read a number differently"
    if size and resp_parse_integer(text, size, &one):
        count = resp_format_integer(one, written)
        if count != size or memcmp(written, text, size) != 0 or format_redis_integer(one, again) != count:
            return b"a number is not written as it was read"
    return NULL


cdef const char* check_parsed_request(
        RespParser* p, const char* data, size_t size, ParseSummary* outcome, Vec[char]* again) noexcept nogil:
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
                violation = check_number(data + argument.offset, argument.size)
    return violation


cdef const char* run_parser(
        const char* data, size_t size, const RespLimits* limits, bint authenticated, uint32_t chunking, ParseSummary* outcome,
        Vec[char]* again) noexcept nogil:
    """Feed the input at once if `chunking` is 0, bytewise if 1, else in random chunks with that seed."""
    cdef RespParser p
    cdef Vec[char] kept
    cdef const char* violation = NULL
    cdef char* copy
    cdef size_t fed = 0, chunk_size, wanted = 0, count
    cdef uint32_t random = chunking
    cdef RespState state = RESP_INCOMPLETE
    memset(&p, 0, sizeof(p))
    memset(&kept, 0, sizeof(kept))
    memset(outcome, 0, sizeof(ParseSummary))
    resp_reset(&p)
    while violation == NULL and state == RESP_INCOMPLETE and fed < size:
        chunk_size = size - fed if chunking == 0 else 1 if chunking == 1 else 1 + next_random(&random) % 24
        chunk_size = min(chunk_size, size - fed)
        if not kept.reserve(kept.size + chunk_size):
            break
        memcpy(kept.data + kept.size, data + fed, chunk_size)
        kept.size += chunk_size
        fed += chunk_size
        while violation == NULL:
            count = kept.size
            copy = exact_copy(kept.data, count)
            if copy == NULL:
                break
            state = resp_parse(&p, copy, count, limits, authenticated)
            if state == RESP_COMPLETE:
                if wanted > chunk_size:
                    violation = b"a request is whole though the parser asked for more"
                else:
                    violation = check_parsed_request(&p, copy, count, outcome, again)
                    outcome.consumed_bytes += p.at
                    kept.remove(0, p.at)
                    resp_reset(&p)
            elif state == RESP_INCOMPLETE and memcmp(copy, kept.data, count) != 0:
                violation = b"input was changed before the request was whole"
            if state == RESP_INCOMPLETE:
                if p.at > count or p.scanned > count - p.at:
                    violation = b"the parser is ahead of its input"
                wanted = resp_missing_bytes(&p, count)
            else:
                wanted = 0
            free(copy)
            if state != RESP_COMPLETE:
                break
            chunk_size = 0
    outcome.state = state
    if state == RESP_ERROR:
        memcpy(outcome.error, p.error, sizeof(p.error))
        if p.error[0] == 0 or p.error[sizeof(p.error) - 1] != 0:
            violation = b"an error without a text"
    resp_release(&p)
    kept.release()
    return violation


cdef bint summaries_equal(const ParseSummary* one, const ParseSummary* other) noexcept nogil:
    return (
        one.state == other.state and one.requests == other.requests and one.digest == other.digest
        and one.consumed_bytes == other.consumed_bytes and strcmp(one.error, other.error) == 0
    )


cdef const char* check_array_round_trip(const Vec[char]* again, uint64_t requests) noexcept nogil:
    """Send the parsed requests again as arrays, without limits."""
    cdef RespLimits limits
    cdef ParseSummary once, twice
    cdef Vec[char] more
    cdef const char* violation
    set_limits(&limits, 0)
    memset(&more, 0, sizeof(more))
    violation = run_parser(again.data, again.size, &limits, True, 0, &once, &more)
    if violation == NULL and (once.state != RESP_INCOMPLETE or once.consumed_bytes != again.size):
        violation = b"requests written as arrays do not parse"
    if violation == NULL and (more.size != again.size or (more.size and memcmp(more.data, again.data, more.size) != 0)):
        violation = b"requests written as arrays come out as others"
    if violation == NULL:
        violation = run_parser(again.data, again.size, &limits, True, 7, &twice, NULL)
        if violation == NULL and not summaries_equal(&once, &twice):
            violation = b"requests written as arrays depend on how they are cut"
    more.release()
    return violation


cdef const char* fuzz_resp(const char* data, size_t size, uint64_t* accepted) noexcept nogil:
    cdef RespLimits limits
    cdef ParseSummary whole, cut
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
        if violation == NULL and not summaries_equal(&whole, &cut):
            violation = b"requests depend on how the input is cut"
    if violation == NULL and size <= MAX_BYTEWISE_INPUT:
        violation = run_parser(data, size, &limits, authenticated, 1, &cut, NULL)
        if violation == NULL and not summaries_equal(&whole, &cut):
            violation = b"requests depend on whether the input comes byte by byte"
    if violation == NULL and whole.state == RESP_OUT_OF_MEMORY:
        violation = b"a small input asked for too much memory"
    if violation == NULL and again.size:
        violation = check_array_round_trip(&again, whole.requests)
    accepted[0] += whole.requests
    again.release()
    return violation
