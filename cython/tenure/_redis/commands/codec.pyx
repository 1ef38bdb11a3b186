"""Encodes Redis commands as requests and decodes their replies, for Python. Thread-safe; requires the GIL.

`encode` builds the request that a coordinator dispatches. `decode` returns Python objects, and raises `ReplyError` for an error
reply. Importing the folder's module registers the Redis language and all its commands with the store.

`encode_command` and `append_strings` serve `tenure.connect`, whose commands and replies travel over a socket.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from cpython.list cimport PyList_Append
from libc.stdint cimport int32_t, uint32_t
from libc.stdlib cimport free, malloc
from libc.string cimport memcpy

from tenure._store.tree.compiled cimport Key

cdef enum:
    ARGUMENTS_ON_STACK = 8
    MAX_REPLY_DEPTH = 64        # the maximum nesting depth of a reply
    MAX_LENGTH_DIGITS = 9       # `append_strings` leaves longer strings to its caller


class ReplyError(Exception):
    """An error reply. `str(error)` is its text, such as "WRONGTYPE Operation against..."."""


def encode(arguments, uint32_t database=0, int32_t protocol=3) -> bytes:
    """Encode a command as a request. `arguments` begins with the command's name, and all of them are bytes."""
    cdef list words = list(arguments)
    cdef uint32_t count = <uint32_t>len(words), i
    cdef Key few[ARGUMENTS_ON_STACK]
    cdef Key* keys = few
    cdef bytes word, request
    if count > ARGUMENTS_ON_STACK:
        keys = <Key*>malloc(count * sizeof(Key))
    if keys == NULL:
        raise MemoryError("cannot allocate memory for a request")
    try:
        for i in range(count):
            word = <bytes?>words[i]
            keys[i].bytes = word     # `words` keeps the bytes alive
            keys[i].size = <uint32_t>len(word)
            if <size_t>keys[i].size != <size_t>len(word):
                raise OverflowError("an argument must be smaller than 4 GiB")
        request = PyBytes_FromStringAndSize(NULL, request_size(database, keys, count))
        if not request_write(request, len(request), protocol, database, keys, count):
            raise SystemError("internal error: miscalculated the size of a request")
        return request
    finally:
        if keys != few:
            free(keys)


cdef struct ReplyCursor:
    const char* at
    const char* end


cdef bytes read_reply_line(ReplyCursor* p):
    cdef const char* begin = p.at
    while p.at + 1 < p.end:
        if p.at[0] == c"\r" and p.at[1] == c"\n":
            p.at += 2
            return begin[:p.at - 2 - begin]
        p.at += 1
    raise ValueError("the reply is incomplete")


cdef object decode_reply_value(ReplyCursor* p, int depth):
    cdef char kind
    cdef Py_ssize_t size
    cdef const char* begin
    if p.at == p.end or depth > MAX_REPLY_DEPTH:
        raise ValueError("the reply is incomplete")
    kind = p.at[0]
    p.at += 1
    line = read_reply_line(p)
    if kind == c":" or kind == c"(":
        return int(line)
    if kind == c"+":
        return line
    if kind == c"_":
        return None
    if kind == c"#":
        return line == b"t"
    if kind == c",":
        return float(line)
    if kind == c"-":
        return ReplyError(line.decode("utf-8", "replace"))
    size = int(line)
    if size < 0:
        return None
    if kind == c"$" or kind == c"=":
        if p.end - p.at < size + 2:
            raise ValueError("the reply is incomplete")
        begin = p.at
        p.at += size + 2
        return begin[:size] if kind == c"$" else begin[4:size]      # a verbatim string begins with "txt:"
    if kind == c"*" or kind == c"~" or kind == c">":
        return [decode_reply_value(p, depth + 1) for _ in range(size)]
    if kind == c"%":
        found = {}
        for _ in range(size):
            key = decode_reply_value(p, depth + 1)
            found[key] = decode_reply_value(p, depth + 1)
        return found
    raise ValueError("the reply is malformed")


def decode(bytes reply not None) -> object:
    """Decode a reply to a number, bytes, None, a list or a dict. An error inside an array becomes an element."""
    cdef ReplyCursor p
    p.at = reply
    p.end = p.at + len(reply)
    said = decode_reply_value(&p, 0)
    if p.at != p.end:
        raise ValueError("unexpected data after the reply")
    if isinstance(said, ReplyError):
        raise said
    return said


cdef inline Py_ssize_t resp_header_bytes(Py_ssize_t number) noexcept nogil:
    cdef Py_ssize_t size = 4
    while number >= 10:
        number //= 10
        size += 1
    return size


cdef inline char* write_line_end(char* at) noexcept nogil:
    at[0] = c"\r"
    at[1] = c"\n"
    return at + 2


cdef inline char* write_resp_header(char* at, char kind, size_t number) noexcept nogil:
    cdef char* end = at + resp_header_bytes(number) - 2
    cdef char* digit = end
    at[0] = kind
    while digit != at + 1:
        digit -= 1
        digit[0] = <char>(c"0" + number % 10)
        number //= 10
    return write_line_end(end)


def encode_command(arguments) -> bytes:
    """Encode a command's name and arguments, which are bytes, as a RESP array of bulk strings."""
    cdef tuple words = tuple(arguments)
    cdef Py_ssize_t size = resp_header_bytes(len(words))
    for word in words:
        if not isinstance(word, bytes):
            raise TypeError(f"expected bytes, not {type(word).__name__}")
        size += resp_header_bytes(len(<bytes>word)) + len(<bytes>word) + 2
    cdef bytes command = PyBytes_FromStringAndSize(NULL, size)
    cdef char* at = write_resp_header(command, c"*", len(words))
    for word in words:
        size = len(<bytes>word)
        at = write_resp_header(at, c"$", size)
        memcpy(at, <const char*><bytes>word, size)
        at = write_line_end(at + size)
    return command


def append_strings(bytes data not None, size_t offset, elements, most) -> int:
    """Append up to `most` bulk strings and nulls that begin at `offset`, and return the offset after the last one.

    This stops at anything else, and at anything incomplete or malformed.
    """
    cdef const char* text = data        # ends with a zero byte, at which every scan stops
    cdef size_t total = len(data), at, size
    cdef Py_ssize_t left = min(most, len(data))     # a malformed reply may announce any number
    while left > 0 and offset + 3 <= total:
        at = offset + 1
        size = 0
        if text[offset] == c"$":
            while c"0" <= text[at] <= c"9" and at <= offset + MAX_LENGTH_DIGITS:
                size = 10 * size + text[at] - c"0"
                at += 1
            if at == offset + 1 or at + size + 4 > total or text[at] != c"\r" or text[at + 1] != c"\n":
                break
            PyList_Append(elements, PyBytes_FromStringAndSize(text + at + 2, size))
            offset = at + size + 4
        elif text[offset] == c"_" and text[at] == c"\r" and text[at + 1] == c"\n":
            PyList_Append(elements, None)
            offset += 3
        else:
            break
        left -= 1
    return offset
