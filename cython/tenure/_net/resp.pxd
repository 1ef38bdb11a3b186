# The Redis protocol (RESP): parses requests from a client's input and appends replies. Not thread-safe.
#
# Nothing here interprets commands. Arguments are offsets from the start of the request, never copies, so the input buffer
# may move between calls.

from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t

from tenure._core.vec cimport Vec


cdef enum RespState:
    RESP_INCOMPLETE = 0         # the request is incomplete
    RESP_COMPLETE = 1           # a complete request of `at` bytes is in `arguments`, which may be empty
    RESP_ERROR = 2              # `error` says why; the rest of the stream cannot be parsed
    RESP_OUT_OF_MEMORY = 3

cdef enum:
    RESP_MAX_INLINE_BYTES = 65536
    # Limits until a client has authenticated
    RESP_UNAUTHENTICATED_ARGUMENTS = 10
    RESP_UNAUTHENTICATED_BYTES = 16384

cdef struct RespLimits:
    uint32_t arguments          # per request
    uint32_t argument_bytes
    uint64_t request_bytes      # all arguments of one request, including their framing

cdef struct RespArgument:
    size_t offset               # from the start of the request
    uint32_t size

cdef struct RespParser:
    # A zeroed parser is at the start of a request.
    size_t at                   # bytes of the request parsed so far
    size_t scanned              # bytes after `at` already scanned for a line ending
    int64_t arguments_left      # 0 between requests
    int64_t argument_bytes      # the next argument's length; negative until its header arrives
    bint inline_request         # the request is an inline command
    Vec[RespArgument] arguments
    char error[96]


# Continues parsing the request that starts at `data`. After RESP_COMPLETE: take `at` bytes from the front, then
# resp_reset. An inline request is unquoted in place, so `data` is written to.
cdef RespState resp_parse(
    RespParser* parser, char* data, size_t size, const RespLimits* limits, bint authenticated) noexcept nogil
cdef void resp_reset(RespParser* parser) noexcept nogil
cdef void resp_release(RespParser* parser) noexcept nogil
# Returns how many more input bytes are known to be needed, or 0. A hint for sizing the buffer.
cdef size_t resp_missing_bytes(const RespParser* parser, size_t size) noexcept nogil

# Reply builders. `protocol` is 2 or 3. They return False if out of memory.
cdef bint emit_raw(Vec[char]* out, const char* bytes, size_t size) noexcept nogil
cdef bint emit_simple(Vec[char]* out, const char* text) noexcept nogil
# `text` begins with the error's name; line ends in it become spaces.
cdef bint emit_error(Vec[char]* out, const char* text, size_t size) noexcept nogil
cdef bint emit_integer(Vec[char]* out, int64_t value) noexcept nogil
cdef bint emit_bulk(Vec[char]* out, const char* bytes, size_t size) noexcept nogil
cdef bint emit_nil(Vec[char]* out, int32_t protocol) noexcept nogil
cdef bint emit_array(Vec[char]* out, int64_t count) noexcept nogil
cdef bint emit_map(Vec[char]* out, int64_t pairs, int32_t protocol) noexcept nogil
cdef bint emit_set(Vec[char]* out, int64_t count, int32_t protocol) noexcept nogil
# A human-readable text: a verbatim string in RESP3.
cdef bint emit_text(Vec[char]* out, const char* bytes, size_t size, int32_t protocol) noexcept nogil

# Parses an integer as Redis does: decimal, 64 bits, with no plus sign, spaces, leading zeros or minus zero.
cdef bint resp_parse_integer(const char* text, size_t size, int64_t* value) noexcept nogil
# Writes at most 20 characters and returns their count.
cdef uint32_t resp_format_integer(int64_t value, char* into) noexcept nogil
# Whether `text` equals the lower-case `word`, ignoring case.
cdef bint resp_equals_nocase(const char* text, size_t size, const char* word) noexcept nogil
