"""Encodes Redis commands as requests and decodes their replies, for Python. Thread-safe; requires the GIL.

`encode` builds the request that a coordinator dispatches. `decode` returns Python objects, and raises `ReplyError` for an error
reply. Importing the folder's module registers the Redis language and all its commands with the store.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport int32_t, uint32_t
from libc.stdlib cimport free, malloc

from tenure._store.tree.compiled cimport Key

cdef enum:
    ARGUMENTS_ON_STACK = 8
    MAX_REPLY_DEPTH = 64        # the maximum nesting depth of a reply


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
