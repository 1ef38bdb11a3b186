"""Tells the forwarder how to retry a Redis command, and shortens the timeout of a blocking command that is sent again.

The timeout is rewritten in the command's own argument, so leaders of every release understand it.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.stdio cimport snprintf

from tenure._core.blob cimport Blob, blob_begin, blob_finish, blob_release, blob_retain
from tenure._core.vec cimport Vec
from tenure._host.requests.repetition cimport NUMBERED, ONCE, REPEATABLE
from tenure._redis.compiled cimport FLAG_DEDUPLICATED, is_keyword, parse_float, parse_integer
from tenure._store.compiled cimport lock_with_reduced_wait
from tenure._store.tree.compiled cimport Key, Reader, decode_bytes, make_reader, put_bytes, varint_bytes

cdef enum:
    TIMEOUT_TEXT_BYTES = 32

cdef struct Argument:
    const char* begin           # the argument's length prefix in the request; null if there is no such argument
    Key value


cdef inline Argument decode_argument(Reader* r) noexcept nogil:
    cdef Argument taken
    taken.begin = r.at
    taken.value = decode_bytes(r)
    if r.failed:
        taken.begin = NULL
    return taken


cdef Blob* with_argument_replaced(Blob* command, Argument argument, Key value) noexcept nogil:
    cdef const char* rest = argument.value.bytes + argument.value.size
    cdef size_t before = argument.begin - command.bytes(), after = command.bytes() + command.size - rest
    cdef Vec[char] out
    cdef Blob* copy = blob_begin(&out, before + varint_bytes(value.size) + value.size + after)
    if copy == NULL:
        return NULL
    out.put(command.bytes(), before)
    put_bytes(&out, value)
    out.put(rest, after)
    return blob_finish(copy, &out)


cdef inline long long remaining_timeout_ms(int64_t timeout_ms, uint64_t waited_ms) noexcept nogil:
    return max(timeout_ms - <int64_t>waited_ms, <int64_t>1)


cdef Blob* with_reduced_timeout_s(Blob* command, Argument timeout, uint64_t waited_ms) noexcept nogil:
    cdef char text[TIMEOUT_TEXT_BYTES]
    cdef double seconds
    cdef long long left
    if timeout.begin == NULL or not parse_float(timeout.value, &seconds) or not 0 < seconds < 1e15:
        return blob_retain(command)
    left = remaining_timeout_ms(<int64_t>(seconds * 1000), waited_ms)
    # The final digit 5 adds half a millisecond, so the leader's truncation to milliseconds does not lose one.
    return with_argument_replaced(
        command, timeout, Key(&text[0], snprintf(text, sizeof(text), b"%lld.%03lld5", left // 1000, left % 1000)))


cdef Blob* with_reduced_timeout_ms(Blob* command, Argument timeout, uint64_t waited_ms) noexcept nogil:
    cdef char text[TIMEOUT_TEXT_BYTES]
    cdef int64_t timeout_ms
    if timeout.begin == NULL or not parse_integer(timeout.value, &timeout_ms) or timeout_ms <= 0:
        return blob_retain(command)
    return with_argument_replaced(
        command, timeout, Key(&text[0], snprintf(text, sizeof(text), b"%lld", remaining_timeout_ms(timeout_ms, waited_ms))))


cdef Blob* with_shorter_lock_wait(Blob* command, Argument request, uint64_t waited_ms) noexcept nogil:
    cdef Blob* inner = lock_with_reduced_wait(request.value.bytes, request.value.size, waited_ms)
    cdef Blob* copy
    if inner == NULL:
        return NULL
    copy = with_argument_replaced(command, request, Key(inner.bytes(), inner.size))
    blob_release(inner)
    return copy


cdef Argument find_block_option(Reader* r) noexcept nogil:
    """The value of BLOCK in XREAD or XREADGROUP. A group or consumer may have the same name as an option."""
    cdef Argument found = Argument(NULL, Key(NULL, 0))
    cdef Key word = decode_bytes(r)
    while not r.failed and not is_keyword(word, b"streams"):
        if is_keyword(word, b"block"):
            found = decode_argument(r)
        elif is_keyword(word, b"count"):
            decode_bytes(r)
        elif is_keyword(word, b"group"):
            decode_bytes(r)
            decode_bytes(r)
        word = decode_bytes(r)
    return found


cdef Blob* with_reduced_timeout(Blob* command, uint64_t waited_ms) noexcept nogil:
    cdef Reader r = make_reader(command.bytes() + 2, command.size - 2)      # see request.pxd
    cdef Argument argument
    cdef uint64_t count
    cdef Key name = decode_command_name(&r, &count)
    if is_keyword(name, b"xread") or is_keyword(name, b"xreadgroup"):
        return with_reduced_timeout_ms(command, find_block_option(&r), waited_ms)
    argument = decode_argument(&r)
    if argument.begin != NULL and is_keyword(name, b"tenure.take"):
        return with_shorter_lock_wait(command, argument, waited_ms)
    if not is_keyword(name, b"blmpop") and not is_keyword(name, b"bzmpop"):
        while not r.failed and r.at != r.end:
            argument = decode_argument(&r)
    return with_reduced_timeout_s(command, argument, waited_ms)


cdef Envelope blocking
blocking.as_retry = NULL
blocking.is_refusal = NULL
blocking.shorten_timeout = with_reduced_timeout


cdef uint32_t retry_flags(const Command* command, bint blocks) noexcept nogil:
    return (REPEATABLE if blocks else ONCE) | (0 if command.flags & FLAG_DEDUPLICATED else NUMBERED)


cdef const Envelope* retry_envelope(const Command* command, bint blocks) noexcept nogil:
    if blocks:
        return &blocking
    return call_envelope() if command.flags & FLAG_DEDUPLICATED else NULL
