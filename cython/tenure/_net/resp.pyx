"""The server side of RESP2 and RESP3: an incremental request parser, and reply builders.

A request is an array of byte strings (`*2\\r\\n$3\\r\\nGET\\r\\n$1\\r\\nk\\r\\n`) or an inline command (`GET k\\r\\n`). The
parser never rescans bytes, so fragmented input costs no more than a complete request. Every declared length is validated
before use, and memory grows only with the bytes actually received. A protocol error ends parsing, because the start of the
next request is unknown.

The error messages match those of Redis.
"""

from libc.stdint cimport INT32_MAX, int32_t, int64_t, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memchr, strlen

from tenure._core.literals cimport append_literal, put_literal
from tenure._core.vec cimport Vec

cdef enum:
    MAX_HEADER_LINE_BYTES = 65536   # the maximum length of a `*` or `$` header line
    REDIS_MAX_BULK_BYTES = 1 << 29  # no server accepts a larger length


cdef extern from *:
    """
    static inline int hex_digit(char c) noexcept {
        if (c >= '0' && c <= '9') return c - '0';
        if (c >= 'a' && c <= 'f') return c - 'a' + 10;
        if (c >= 'A' && c <= 'F') return c - 'A' + 10;
        return -1;
    }
    static inline bool is_space(char c) noexcept { return c == ' ' || (c >= '\\t' && c <= '\\r'); }
    """
    int hex_digit(char c) noexcept nogil
    bint is_space(char c) noexcept nogil


# ----------------------------------------------------------------------------------------------------------- numbers

cdef bint resp_parse_integer(const char* text, size_t size, int64_t* value) noexcept nogil:
    cdef uint64_t number = 0, digit
    cdef bint negative = False
    cdef size_t i = 0
    if size == 1 and text[0] == b"0":
        value[0] = 0
        return True
    if size and text[0] == b"-":
        negative = True
        i = 1
    if i == size or size - i > 19 or text[i] < b"1" or text[i] > b"9":
        return False
    while i < size:
        if text[i] < b"0" or text[i] > b"9":
            return False
        digit = <uint64_t>(text[i] - c"0")
        number = number * 10 + digit                      # at most 19 digits: below 2^64
        i += 1
    if negative:
        if number > <uint64_t>1 << 63:
            return False
        value[0] = <int64_t>(0 - number)
        return True
    if number > (<uint64_t>1 << 63) - 1:
        return False
    value[0] = <int64_t>number
    return True


cdef uint32_t resp_format_integer(int64_t value, char* into) noexcept nogil:
    cdef char backwards[20]
    cdef uint64_t number = <uint64_t>value
    cdef uint32_t count = 0, size = 0
    if value < 0:
        number = 0 - number
        into[0] = c"-"
        size = 1
    while True:
        backwards[count] = <char>(c"0" + <char>(number % 10))
        count += 1
        number //= 10
        if number == 0:
            break
    while count:
        count -= 1
        into[size] = backwards[count]
        size += 1
    return size


cdef bint resp_equals_nocase(const char* text, size_t size, const char* word) noexcept nogil:
    cdef size_t i
    cdef char c
    for i in range(size):
        c = text[i]
        if c"A" <= c <= c"Z":
            c = c + 32
        if c != word[i] or c == 0:
            return False
    return word[size] == 0


# ---------------------------------------------------------------------------------------------------------- requests

cdef RespState fail_parse(RespParser* p, const char* text) noexcept nogil:
    snprintf(p.error, sizeof(p.error), b"%s", text)
    return RESP_ERROR


cdef void resp_reset(RespParser* p) noexcept nogil:
    p.at = 0
    p.scanned = 0
    p.arguments_left = 0
    p.argument_bytes = -1
    p.inline_request = False
    p.arguments.clear()


cdef void resp_release(RespParser* p) noexcept nogil:
    p.arguments.release()


cdef size_t resp_missing_bytes(const RespParser* p, size_t size) noexcept nogil:
    if p.arguments_left > 0 and p.argument_bytes >= 0 and p.at + <size_t>p.argument_bytes + 2 > size:
        return p.at + <size_t>p.argument_bytes + 2 - size
    return 0


cdef bint push_argument(RespParser* p, size_t offset, size_t size) noexcept nogil:
    cdef RespArgument argument
    argument.offset = offset
    argument.size = <uint32_t>size
    return p.arguments.push(argument)


cdef const char* find_line_end(RespParser* p, const char* data, size_t size, char mark) noexcept nogil:
    """Find the terminator `mark` of the line at `at`, or return null. Resumes where the last search stopped."""
    cdef const char* end = <const char*>memchr(data + p.at + p.scanned, mark, size - p.at - p.scanned)
    if end == NULL:
        p.scanned = size - p.at
    return end


cdef RespState parse_length_line(
        RespParser* p, const char* data, size_t size, int64_t* number, const char* too_long, const char* invalid
) noexcept nogil:
    """Parse the number after the type byte at `at`. On RESP_COMPLETE, `number` is set and `at` is past the line."""
    cdef const char* end = find_line_end(p, data, size, c"\r")
    cdef size_t length
    if end == NULL:
        return fail_parse(p, too_long) if size - p.at > MAX_HEADER_LINE_BYTES else RESP_INCOMPLETE
    length = <size_t>(end - data) - p.at
    if length > MAX_HEADER_LINE_BYTES:                    # the same error as for an unterminated line
        return fail_parse(p, too_long)
    if <size_t>(end - data) + 1 >= size:
        p.scanned = length                                # got CR; still waiting for LF
        return RESP_INCOMPLETE
    if not resp_parse_integer(data + p.at + 1, length - 1, number):
        return fail_parse(p, invalid)
    p.at += length + 2
    p.scanned = 0
    return RESP_COMPLETE


cdef RespState split_inline_command(RespParser* p, char* data, size_t end, const RespLimits* limits) noexcept nogil:
    """Split and unquote the inline command in data[0 .. end). Works in place, because unquoting never grows an argument."""
    cdef size_t i = 0, begin, into
    cdef char quote
    cdef bint closed
    while True:
        while i < end and is_space(data[i]):
            i += 1
        if i == end:
            return RESP_COMPLETE
        begin = into = i
        while i < end and not is_space(data[i]) and data[i] != 0:
            if data[i] != c'"' and data[i] != c"'":
                data[into] = data[i]
                into += 1
                i += 1
                continue
            quote = data[i]
            closed = False
            i += 1
            while i < end:
                if quote == c'"' and data[i] == c"\\" and i + 3 < end and data[i + 1] == c"x" \
                        and hex_digit(data[i + 2]) >= 0 and hex_digit(data[i + 3]) >= 0:
                    data[into] = <char>(hex_digit(data[i + 2]) * 16 + hex_digit(data[i + 3]))
                    i += 4
                elif quote == c'"' and data[i] == c"\\" and i + 1 < end:
                    data[into] = unescape_char(data[i + 1])
                    i += 2
                elif quote == c"'" and data[i] == c"\\" and i + 1 < end and data[i + 1] == c"'":
                    data[into] = c"'"
                    i += 2
                elif data[i] == quote:
                    closed = True
                    i += 1
                    break
                else:
                    data[into] = data[i]
                    i += 1
                into += 1
            if not closed or (i < end and not is_space(data[i])):
                return fail_parse(p, b"Protocol error: unbalanced quotes in request")
            break
        if p.arguments.size >= limits.arguments:
            return fail_parse(p, b"Protocol error: invalid multibulk length")
        if not push_argument(p, begin, into - begin):
            return RESP_OUT_OF_MEMORY
        if i < end and data[i] == 0:
            return RESP_COMPLETE                          # a NUL byte ends an inline command


cdef char unescape_char(char c) noexcept nogil:
    if c == c"n":
        return c"\n"
    if c == c"r":
        return c"\r"
    if c == c"t":
        return c"\t"
    if c == c"b":
        return <char>8
    if c == c"a":
        return <char>7
    return c


cdef RespState parse_inline(RespParser* p, char* data, size_t size, const RespLimits* limits) noexcept nogil:
    cdef const char* end = find_line_end(p, data, size, c"\n")
    cdef size_t length
    cdef RespState state
    if end == NULL:
        return fail_parse(p, b"Protocol error: too big inline request") if size > RESP_MAX_INLINE_BYTES else RESP_INCOMPLETE
    length = <size_t>(end - data)
    if length > RESP_MAX_INLINE_BYTES:                     # the same error as for an unterminated line
        return fail_parse(p, b"Protocol error: too big inline request")
    p.at = length + 1
    p.scanned = 0
    p.inline_request = True
    if length and data[length - 1] == c"\r":
        length -= 1
    state = split_inline_command(p, data, length, limits)
    return state


cdef RespState parse_argument(
        RespParser* p, const char* data, size_t size, const RespLimits* limits, bint authenticated) noexcept nogil:
    cdef int64_t number = 0
    cdef RespState state
    if p.argument_bytes < 0:
        if p.at >= size:
            return RESP_INCOMPLETE
        if data[p.at] != c"$":
            return fail_expected_dollar(p, data[p.at])
        state = parse_length_line(
            p, data, size, &number, b"Protocol error: too big bulk count string", b"Protocol error: invalid bulk length")
        if state != RESP_COMPLETE:
            return state
        if number < 0 or number > REDIS_MAX_BULK_BYTES:
            return fail_parse(p, b"Protocol error: invalid bulk length")
        if number > <int64_t>limits.argument_bytes:
            return fail_parse(p, b"Protocol error: bulk length above max_unit_bytes, the maximum size of a request")
        if not authenticated and number > RESP_UNAUTHENTICATED_BYTES:
            return fail_parse(p, b"Protocol error: unauthenticated bulk length")
        if p.at + <uint64_t>number + 2 > limits.request_bytes:
            return fail_parse(p, b"Protocol error: the request is too large")
        p.argument_bytes = number
    if size - p.at < <size_t>p.argument_bytes + 2:
        return RESP_INCOMPLETE
    if not push_argument(p, p.at, <size_t>p.argument_bytes):
        return RESP_OUT_OF_MEMORY
    p.at += <size_t>p.argument_bytes + 2
    p.argument_bytes = -1
    p.arguments_left -= 1
    return RESP_COMPLETE


cdef RespState fail_expected_dollar(RespParser* p, char got) noexcept nogil:
    cdef const char* text = b"Protocol error: expected '$', got '?'"
    fail_parse(p, text)
    # Replace characters that would end the error reply with a space.
    p.error[strlen(text) - 2] = c" " if got == c"\r" or got == c"\n" or got == 0 else got
    return RESP_ERROR


cdef RespState resp_parse(
        RespParser* p, char* data, size_t size, const RespLimits* limits, bint authenticated) noexcept nogil:
    cdef int64_t number = 0
    cdef RespState state
    if p.arguments_left == 0:
        if size == 0:
            return RESP_INCOMPLETE
        if data[0] != c"*":
            return parse_inline(p, data, size, limits)
        state = parse_length_line(
            p, data, size, &number, b"Protocol error: too big mbulk count string", b"Protocol error: invalid multibulk length")
        if state != RESP_COMPLETE:
            return state
        if number > INT32_MAX:
            return fail_parse(p, b"Protocol error: invalid multibulk length")
        if number > <int64_t>limits.arguments:
            return fail_parse(p, b"Protocol error: invalid multibulk length: too many arguments, so split the command")
        if not authenticated and number > RESP_UNAUTHENTICATED_ARGUMENTS:
            return fail_parse(p, b"Protocol error: unauthenticated multibulk length")
        p.argument_bytes = -1
        if number <= 0:
            return RESP_COMPLETE                          # an empty request has no effect and no reply
        p.arguments_left = number
    while p.arguments_left:
        state = parse_argument(p, data, size, limits, authenticated)
        if state != RESP_COMPLETE:
            return state
    return RESP_COMPLETE


# ----------------------------------------------------------------------------------------------------------- replies

cdef enum:
    MAX_HEAD_BYTES = 23         # a type byte, a signed 64-bit number and CRLF


cdef inline bint end_line(Vec[char]* out) noexcept nogil:
    put_literal(out, b"\r\n")
    return not out.failed


cdef bint put_long_head(Vec[char]* out, char mark, int64_t number) noexcept nogil:
    cdef char head[MAX_HEAD_BYTES]
    cdef uint64_t left = <uint64_t>number if number >= 0 else 0 - <uint64_t>number
    cdef size_t at = MAX_HEAD_BYTES - 3
    head[at + 1], head[at + 2] = c"\r", c"\n"
    while left:
        head[at] = c"0" + left % 10
        left //= 10
        at -= 1
    if number < 0:
        head[at] = c"-"
        at -= 1
    head[at] = mark
    out.put(&head[at], MAX_HEAD_BYTES - at)
    return not out.failed


cdef inline bint put_head(Vec[char]* out, char mark, int64_t number, size_t following) noexcept nogil:
    """Write a type byte, a number and CRLF. Also reserve `following` bytes, so that no reply is left half written."""
    cdef char head[5]
    if not out.reserve(out.size + MAX_HEAD_BYTES + following):
        return False
    if <uint64_t>number >= 100:
        return put_long_head(out, mark, number)
    head[0] = mark
    if number < 10:             # constant-size copies are inlined
        head[1], head[2], head[3] = c"0" + number, c"\r", c"\n"
        out.put(head, 4)
    else:
        head[1], head[2], head[3], head[4] = c"0" + number // 10, c"0" + number % 10, c"\r", c"\n"
        out.put(head, 5)
    return not out.failed


cdef bint emit_raw(Vec[char]* out, const char* bytes, size_t size) noexcept nogil:
    return out.append(bytes, size)


cdef bint emit_simple(Vec[char]* out, const char* text) noexcept nogil:
    cdef size_t size = strlen(text)
    if not out.reserve(out.size + size + 3):
        return False
    out.put_byte(c"+")
    out.put(text, size)
    return end_line(out)


cdef bint emit_error(Vec[char]* out, const char* text, size_t size) noexcept nogil:
    cdef size_t i
    if not out.reserve(out.size + size + 3):
        return False
    out.put_byte(c"-")
    for i in range(size):
        out.put_byte(c" " if text[i] == c"\r" or text[i] == c"\n" else text[i])
    return end_line(out)


cdef bint emit_integer(Vec[char]* out, int64_t value) noexcept nogil:
    return put_head(out, c":", value, 0)


cdef bint emit_bulk(Vec[char]* out, const char* bytes, size_t size) noexcept nogil:
    if not put_head(out, c"$", <int64_t>size, size + 2):
        return False
    out.put(bytes, size)
    return end_line(out)


cdef bint emit_nil(Vec[char]* out, int32_t protocol) noexcept nogil:
    if protocol == 3:
        return append_literal(out, b"_\r\n")
    return append_literal(out, b"$-1\r\n")


cdef bint emit_array(Vec[char]* out, int64_t count) noexcept nogil:
    return put_head(out, c"*", count, 0)


cdef bint emit_map(Vec[char]* out, int64_t pairs, int32_t protocol) noexcept nogil:
    return put_head(out, c"%", pairs, 0) if protocol == 3 else put_head(out, c"*", pairs * 2, 0)


cdef bint emit_set(Vec[char]* out, int64_t count, int32_t protocol) noexcept nogil:
    return put_head(out, c"~" if protocol == 3 else c"*", count, 0)


cdef bint emit_text(Vec[char]* out, const char* bytes, size_t size, int32_t protocol) noexcept nogil:
    if protocol != 3:
        return emit_bulk(out, bytes, size)
    if not put_head(out, c"=", <int64_t>(size + strlen(b"txt:")), size + strlen(b"txt:\r\n")):
        return False
    put_literal(out, b"txt:")
    out.put(bytes, size)
    return end_line(out)
