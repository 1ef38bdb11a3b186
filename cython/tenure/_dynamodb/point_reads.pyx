"""The compiled fast path for plain GetItem requests, from request bytes to response bytes.

Most reads ask for one whole item by its key, in an ordinary request that arrives in one piece. Those are answered here.
For anything unusual, invalid or blocking, the result is None and the general path in Python takes over. Clients cannot
tell the difference:

    answer(request) is None  or  answer(request) == what the general path answers, except for the request's id
"""

cimport cython
from cpython.bytes cimport PyBytes_AsString, PyBytes_FromStringAndSize
from libc.stdint cimport uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memcmp, strlen
from libc.time cimport time as unix_time, time_t

from tenure._core.literals cimport equals_literal
from tenure._core.vec cimport Vec

import os
from email.utils import formatdate
from zlib import crc32

from tenure.errors import TenureError

cdef enum:
    MAX_REQUEST_BYTES = 1 << 16    # maximum request size
    MAX_CACHED_LAYOUTS = 1024      # layout cache size
    RECORD_HEADER_BYTES = 5        # bytes before an item's JSON
    REQUEST_ID_PREFIX_DIGITS = 36  # a request id's fixed prefix; a 16-digit counter follows
    MAX_RESPONSE_HEAD_BYTES = 512  # response header bytes
    MAX_HEADERS = 32               # per request

cdef struct Attribute:
    Text name
    Text kind
    Text content

cdef struct Request:
    const char* at              # next unread byte
    const char* end
    Py_ssize_t content_length   # the declared body length; -1: not declared
    bint is_get_item
    Header headers[MAX_HEADERS]
    int header_count
    Text table
    Attribute key[2]
    int attribute_count
    int consistent              # -1: not given


# ------------------------------------------------------------------------------------------------------------- reading

cdef inline bint consume_literal(Request* r, const char* word) noexcept nogil:
    """Consume `word` if it comes next. Returns whether it did."""
    cdef Py_ssize_t size = strlen(word)
    if r.end - r.at < size or memcmp(r.at, word, size) != 0:
        return False
    r.at += size
    return True


cdef inline bint is_header_name_char(char letter) noexcept nogil:
    return c"a" <= letter <= c"z" or c"A" <= letter <= c"Z" or c"0" <= letter <= c"9" or letter == c"-" or letter == c"_"


cdef bint read_content_length(Request* r, Text value) noexcept nogil:
    cdef Py_ssize_t i
    if r.content_length >= 0 or not 1 <= value.size <= 6:
        return False
    r.content_length = 0
    for i in range(value.size):
        if not c"0" <= value.at[i] <= c"9":
            return False
        r.content_length = r.content_length * 10 + value.at[i] - c"0"
    return True


cdef bint read_header(Request* r) noexcept nogil:
    cdef Text name, value
    name.at = r.at
    while r.at < r.end and is_header_name_char(r.at[0]):
        r.at += 1
    name.size = r.at - name.at
    if name.size == 0 or not consume_literal(r, b":"):
        return False
    while r.at < r.end and r.at[0] == c" ":
        r.at += 1
    value.at = r.at
    while r.at < r.end and 0x20 <= r.at[0] < 0x7F:
        r.at += 1
    value.size = r.at - value.at
    if value.size == 0 or value.at[value.size - 1] == c" " or not consume_literal(r, b"\r\n"):
        return False
    if r.header_count == MAX_HEADERS:
        return False
    r.headers[r.header_count].name = name
    r.headers[r.header_count].value = value
    r.header_count += 1
    if equals_nocase(name, b"content-length"):
        return read_content_length(r, value)
    if equals_nocase(name, b"x-amz-target"):
        if r.is_get_item or not equals_literal(value.at, value.size, b"DynamoDB_20120810.GetItem"):
            return False
        r.is_get_item = True
        return True
    if equals_nocase(name, b"connection"):
        return equals_nocase(value, b"keep-alive")
    # These headers affect framing or access control, so use the general path.
    return not (equals_nocase(name, b"transfer-encoding") or equals_nocase(name, b"expect") or equals_nocase(name, b"upgrade")
                or equals_nocase(name, b"origin") or equals_nocase(name, b"proxy-connection"))


cdef bint read_head(Request* r) noexcept nogil:
    """Like all `read_*` functions, returns False if the input needs the general path."""
    if not consume_literal(r, b"POST / HTTP/1.1\r\n"):
        return False
    while not consume_literal(r, b"\r\n"):
        if not read_header(r):
            return False
    return r.is_get_item and r.content_length == r.end - r.at


cdef inline void skip_space(Request* r) noexcept nogil:
    while r.at < r.end and (r.at[0] == c" " or r.at[0] == c"\n" or r.at[0] == c"\r" or r.at[0] == c"\t"):
        r.at += 1


cdef inline bint consume_punctuation(Request* r, const char* sign) noexcept nogil:
    """Consume one JSON punctuation character and the space around it."""
    skip_space(r)
    if not consume_literal(r, sign):
        return False
    skip_space(r)
    return True


cdef bint read_text(Request* r, Text* text) noexcept nogil:
    """Read a printable ASCII string without escapes."""
    if not consume_literal(r, b'"'):
        return False
    text.at = r.at
    while r.at < r.end and 0x20 <= r.at[0] < 0x7F and r.at[0] != c'"' and r.at[0] != c"\\":
        r.at += 1
    text.size = r.at - text.at
    return consume_literal(r, b'"')


cdef bint read_key(Request* r) noexcept nogil:
    cdef Attribute* one
    if r.attribute_count or not consume_punctuation(r, b"{"):
        return False
    while r.attribute_count < 2:
        one = &r.key[r.attribute_count]
        r.attribute_count += 1
        if not (read_text(r, &one.name) and consume_punctuation(r, b":") and consume_punctuation(r, b"{")
                and read_text(r, &one.kind)
                and consume_punctuation(r, b":") and read_text(r, &one.content) and consume_punctuation(r, b"}")):
            return False
        if not consume_punctuation(r, b","):
            break
    return consume_punctuation(r, b"}")


cdef bint read_json_member(Request* r) noexcept nogil:
    cdef Text name
    if not (read_text(r, &name) and consume_punctuation(r, b":")):
        return False
    if equals_literal(name.at, name.size, b"TableName"):
        return r.table.size == 0 and read_text(r, &r.table) and r.table.size > 0
    if equals_literal(name.at, name.size, b"Key"):
        return read_key(r)
    if equals_literal(name.at, name.size, b"ConsistentRead") and r.consistent < 0:
        r.consistent = consume_literal(r, b"true")
        return r.consistent or consume_literal(r, b"false")
    return False


cdef bint read_body(Request* r) noexcept nogil:
    if not consume_punctuation(r, b"{"):
        return False
    while read_json_member(r):
        if not consume_punctuation(r, b","):
            return consume_punctuation(r, b"}") and r.at == r.end and r.table.size > 0 and r.attribute_count > 0
    return False


# ----------------------------------------------------------------------------------------------------------- answering

@cython.final
cdef class Layout:
    """A table's key layout: the prefix of its store keys, and its key attributes, the partition key first."""
    cdef bytes prefix
    cdef tuple names            # of bytes
    cdef tuple kinds            # b"S", b"N" or b"B"
    cdef tuple most             # the largest size of each attribute's value, in bytes

    def __init__(self, bytes prefix not None, tuple names not None, tuple kinds not None, tuple most not None):
        self.prefix = prefix
        self.names = names
        self.kinds = kinds
        self.most = most


@cython.final
cdef class PointReads:
    """Answers GetItem requests for one key space. Use it from a single event loop.

    `instant(consistent)` returns a read view, or None if that would block. `layout` builds a `Layout` from the record at
    `tables` + table name. `number` encodes a numeric key, or returns None if it is invalid. Requests that `signatures`
    does not accept take the general path. `count_read(True)` is called for each consistent read answered here.
    """
    cdef object instant, layout, number, count_read
    cdef bytes tables, name
    cdef dict layouts           # keyed by table record
    cdef Signatures signatures
    cdef uint64_t answers
    cdef time_t second          # the second that `date` was formatted for
    cdef bytes date

    def __init__(self, instant not None, bytes tables not None, layout not None, number not None, Signatures signatures=None,
                 count_read=None):
        self.instant = instant
        self.tables = tables
        self.layout = layout
        self.number = number
        self.count_read = count_read
        self.layouts = {}
        self.signatures = signatures
        self.name = os.urandom(REQUEST_ID_PREFIX_DIGITS // 2).hex().upper().encode()

    def answer(self, bytes data not None):
        """Answer the single request in `data`, or return None to use the general path."""
        cdef Request r
        cdef Layout layout
        cdef bytes store_key, body
        cdef Text said
        r.at = PyBytes_AsString(data)
        r.end = r.at + len(data)
        r.content_length = r.consistent = -1
        r.is_get_item = False
        r.attribute_count = r.header_count = 0
        r.table.size = 0
        if r.end - r.at > MAX_REQUEST_BYTES or not read_head(&r):
            return None
        said.at = r.at
        said.size = r.end - r.at
        if self.signatures is not None and not self.signatures.accept(r.headers, r.header_count, said):
            return None
        if not read_body(&r):
            return None
        try:
            reader = self.instant(consistent=r.consistent == 1)
            if reader is None:
                return None
            layout = self.layout_of(reader.get(self.tables + r.table.at[:r.table.size]))
            if layout is None:
                return None
            store_key = self.store_key_of(layout, &r)
            if store_key is None:
                return None
            record = reader.get(store_key)
        except TenureError:
            return None
        if r.consistent == 1 and self.count_read is not None:
            self.count_read(True)
        body = b"{}" if record is None else b'{"Item":' + record[RECORD_HEADER_BYTES:] + b"}"
        return self.build_response(body)

    cdef Layout layout_of(self, bytes record):
        if record is None:
            return None
        found = self.layouts.get(record)
        if found is None:
            if len(self.layouts) >= MAX_CACHED_LAYOUTS:
                self.layouts.clear()
            found = self.layouts[record] = self.layout(record)
        return found

    cdef bytes store_key_of(self, Layout layout, Request* r):
        """Returns None if the key is invalid for this table, or binary."""
        cdef bytes store_key = b"", part
        cdef Attribute* one
        cdef Text name
        cdef int at, i
        if r.attribute_count != len(layout.names):
            return None
        for at in range(r.attribute_count):
            one = NULL
            name.at = layout.names[at]
            name.size = len(layout.names[at])
            for i in range(r.attribute_count):
                if r.key[i].name.size == name.size and memcmp(r.key[i].name.at, name.at, name.size) == 0:
                    one = &r.key[i]
            if one == NULL or one.kind.size != 1 or one.kind.at[:1] != layout.kinds[at] or one.kind.at[0] == c"B":
                return None
            if not 0 < one.content.size <= <Py_ssize_t>layout.most[at]:
                return None
            if one.kind.at[0] == c"S":
                part = one.content.at[:one.content.size] + b"\0\0"
            else:
                part = self.number(one.content.at[:one.content.size])
                if part is None:
                    return None
            if at == 0:
                store_key = layout.prefix + (<uint32_t>crc32(part)).to_bytes(4, "big")
            store_key += part
        return store_key

    cdef bytes date_now(self):
        """The current time as an HTTP date."""
        cdef time_t now = unix_time(NULL)
        if now != self.second:
            self.date = formatdate(now, usegmt=True).encode()
            self.second = now
        return self.date

    cdef bytes build_response(self, bytes body):
        cdef char head[MAX_RESPONSE_HEAD_BYTES]
        cdef Py_ssize_t size = len(body)
        cdef int head_size = snprintf(
            head, MAX_RESPONSE_HEAD_BYTES,
            b"HTTP/1.1 200 OK\r\ndate: %s\r\nx-amzn-requestid: %s%016llX\r\ncontent-type: application/x-amz-json-1.0\r\n"
            b"x-amz-crc32: %u\r\ncontent-length: %zd\r\n\r\n",
            PyBytes_AsString(self.date_now()), PyBytes_AsString(self.name), <unsigned long long>self.answers,
            <unsigned int>crc32(body), size)
        cdef bytes answer = PyBytes_FromStringAndSize(NULL, head_size + size)
        cdef Vec[char] out
        out.borrow(PyBytes_AsString(answer), len(answer))
        out.put(head, min(head_size, MAX_RESPONSE_HEAD_BYTES - 1))
        out.put(PyBytes_AsString(body), size)
        if not out.is_filled():
            raise SystemError("internal error: miscalculated the size of a response header")
        self.answers += 1
        return answer
