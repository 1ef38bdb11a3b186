"""Exposes `_net/resp.pyx` to Python tests and benchmarks."""

cimport cython
from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memset

from tenure._core.vec cimport Vec
from tenure._net.compiled cimport (
    RESP_COMPLETE, RESP_ERROR, RESP_INCOMPLETE, RESP_OUT_OF_MEMORY, RespLimits, RespParser, RespState, emit_array,
    emit_bulk, emit_error, emit_integer, emit_map, emit_nil, emit_raw, emit_set, emit_simple, resp_format_integer,
    resp_parse, resp_parse_integer, resp_release, resp_reset,
)


class ProtocolError(Exception):
    """Invalid RESP input. The message is the error sent to the client."""


@cython.final
cdef class RequestParser:
    """A RESP parser with its own input buffer. Not thread-safe."""

    cdef RespParser parser
    cdef RespLimits limits
    cdef Vec[char] input
    cdef bint authenticated

    def __cinit__(self, *, uint32_t arguments=1_048_576, uint32_t argument_bytes=536_870_912,
                  uint64_t request_bytes=1_073_741_824, bint authenticated=True):
        memset(&self.parser, 0, sizeof(self.parser))
        memset(&self.input, 0, sizeof(self.input))
        resp_reset(&self.parser)
        self.limits.arguments = arguments
        self.limits.argument_bytes = argument_bytes
        self.limits.request_bytes = request_bytes
        self.authenticated = authenticated

    def __dealloc__(self):
        resp_release(&self.parser)
        self.input.release()

    def feed(self, bytes data not None) -> list:
        """The requests that `data` completes, each a list of its arguments; an empty request is an empty list.

        Raises:
            ProtocolError: its `requests` holds those parsed before the error.
        """
        cdef RespState state = RESP_INCOMPLETE
        cdef size_t begin = 0, i
        cdef list requests = []
        if not emit_raw(&self.input, data, len(data)):
            raise MemoryError("no memory for input")
        while True:
            state = resp_parse(
                &self.parser, self.input.data + begin, self.input.size - begin, &self.limits, self.authenticated)
            if state != RESP_COMPLETE:
                break
            requests.append([
                PyBytes_FromStringAndSize(
                    self.input.data + begin + self.parser.arguments[i].offset, self.parser.arguments[i].size)
                for i in range(self.parser.arguments.size)
            ])
            begin += self.parser.at
            resp_reset(&self.parser)
        self.input.remove(0, begin)
        if state == RESP_OUT_OF_MEMORY:
            raise MemoryError("no memory for a request")
        if state == RESP_ERROR:
            error = ProtocolError((<bytes>self.parser.error).decode("latin-1"))
            error.requests = requests
            raise error
        return requests


def encode_reply(value, int protocol=2) -> bytes:
    """Encode None, int, bytes (bulk), str (simple, or an error if it starts with "-"), list, dict or set as RESP."""
    cdef Vec[char] out
    memset(&out, 0, sizeof(out))
    try:
        append_reply(&out, value, protocol)
        return out.data[:out.size]
    finally:
        out.release()


cdef int append_reply(Vec[char]* out, object value, int protocol) except -1:
    cdef bytes text
    cdef bint enough
    if value is None:
        enough = emit_nil(out, protocol)
    elif isinstance(value, int):
        enough = emit_integer(out, value)
    elif isinstance(value, bytes):
        text = value
        enough = emit_bulk(out, text, len(text))
    elif isinstance(value, str):
        text = value.encode()
        if value.startswith("-"):
            enough = emit_error(out, <const char*>text + 1, len(text) - 1)
        else:
            enough = emit_simple(out, text)
    elif isinstance(value, dict):
        enough = emit_map(out, len(value), protocol)
        for key, item in value.items():
            append_reply(out, key, protocol)
            append_reply(out, item, protocol)
    elif isinstance(value, (set, frozenset)):
        enough = emit_set(out, len(value), protocol)
        for item in value:
            append_reply(out, item, protocol)
    else:
        enough = emit_array(out, len(value))
        for item in value:
            append_reply(out, item, protocol)
    if not enough:
        raise MemoryError("no memory for a reply")
    return 0


def parse_integer(bytes text not None) -> int | None:
    """Parse an integer as commands do; None if invalid."""
    cdef int64_t value = 0
    return value if resp_parse_integer(text, len(text), &value) else None


def format_integer(int64_t value) -> bytes:
    cdef char text[20]
    cdef uint32_t size = resp_format_integer(value, text)
    return text[:size]
