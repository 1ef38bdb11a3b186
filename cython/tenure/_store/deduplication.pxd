# Deduplication: a request with an unknown outcome may be resent, and is still executed only once. See rule 10 in
# docs/internals/design/0007-evaluation.md, and Ongaro's dissertation, section 6.3.
#
# Each client has a random id, its *session*, and numbers its requests. If a request changed something, the leader stores the
# answer in the state, in the same atomic write. A retry gets the stored answer, whichever member receives it.
#
# A first attempt that changed nothing leaves no record, so it needs no log entry. A *retry* is a copy that is sent while
# the outcome of an earlier one is unknown. A retry is flagged, and its answer is stored even if it changed nothing, because
# the earlier copy may still arrive: a delayed deletion would remove a key that was created in between. The answer to a retry
# is therefore final for every copy. A sender must:
#
# - flag every retry;
# - use only the answer to its last copy;
# - report an unknown outcome if the leader refuses to evaluate a retry, since refusals are not stored.
#
# A retry is flagged by *padding* the varint `below` with a redundant zero byte. Builds that predate the flag decode the
# same number.
#
# A client of `tenure.connect` pads the varint `number` in the same way, if the request shares its connection with other calls.
# The request is then refused with TRYAGAIN instead of waiting for a turn or a claim. Release c2fd04af ignores this padding.
#
# The requests of one connection are ordered. A retry that is evaluated after a later request of its connection would see
# that request's effect: a pipeline's LRANGE would miss the list that its DEL has removed. So the numbers of such requests
# include their connection (`lane_request_number`), and a retry that was overtaken is refused. The answer to the first
# attempt is then lost, and its outcome is unknown. Numbers without a connection are unordered.
#
# Two clones of one process may end up sharing a session. Both then give the same number to different requests.
# The numbers of tenure's own clients (`client_request_number`) therefore end in a digest of the request, and the second request
# is refused. Builds that do not check the digest see an ordinary number.
#
#     request    language u8 = 3, session u64, then numbers (tree/codec.pxd): number, below (padded in a retry);
#                a request in another language
#     close      language u8 = 3, session u64: the session has ended, and needs no answers (state/old_answers.pxd)
#     state      in the group's own database: key "once" and the session;
#                a hash: number u64 (big-endian) -> answer (empty if not stored), `below` u64
#
# `below` means that the session has the outcomes of all lower numbers, so their answers are dropped. The answer with the
# highest number has the highest `below`. That `below` shows which requests are finished, and late copies of finished
# requests are refused. A session expires a day after its last stored answer. Clients retry for at most MAX_RETRY_MS.

from libc.stdint cimport uint32_t, uint64_t

from tenure._core.blob cimport Blob, blob_begin, blob_finish, blob_retain
from tenure._core.vec cimport Vec
from tenure._store.tree.compiled cimport Reader, decode_varint, make_reader, put_varint

cdef enum:
    LANE_BITS = 16
    DIGEST_BITS = 24
    DEDUP_LANGUAGE_BYTE = 3      # the first byte of a request, which names its format: LANGUAGE_DEDUPLICATED (machine.pxd)
    DEDUP_HEADER_BYTES = 9       # the size of a header's fixed part: the language byte and the session
    MAX_DEDUP_HEADER_BYTES = 29  # the largest header: the language byte, the session, `number` and `below`
    SESSION_TTL_MS = 86_400_000  # a session's lifetime after its last stored answer
    # How long a client may resend a request that may have been executed. The client measures this time with a clock
    # that keeps running while its machine is suspended.
    MAX_RETRY_MS = 43_200_000

cdef inline uint64_t lane_request_number(uint64_t number, uint64_t lane) noexcept nogil:
    """Combine a request's number with its *lane*, the id of a connection whose requests are ordered.

    The result has the lane in bits 0-15, and the number from bit 16 on. Bit 62 is set to mark this form; a plain
    request counter never reaches that bit. A session has about 65,000 lanes. If connections share a lane, more of
    their retries are refused and end with an unknown outcome, but no outcome is wrong.
    """
    return <uint64_t>1 << 62 | number << LANE_BITS | (lane & ((1 << LANE_BITS) - 1))


cdef inline uint64_t client_request_number(uint64_t number, uint64_t digest) noexcept nogil:
    return <uint64_t>1 << 61 | number << DIGEST_BITS | (digest & ((1 << DIGEST_BITS) - 1))


cdef inline bint is_session_end(const char* request, uint32_t size) noexcept nogil:
    return size == DEDUP_HEADER_BYTES and request[0] == DEDUP_LANGUAGE_BYTE


cdef inline bint is_varint_padded(const char* end) noexcept nogil:
    """Whether the varint just before `end` ends in a redundant zero byte. Reads the two bytes before `end`."""
    return (end - 1)[0] == 0 and ((end - 2)[0] & 0x80) != 0


cdef inline void pad_varint(Vec[char]* out) noexcept nogil:
    """Extend the varint at the end of `out` by a redundant zero byte, which leaves its value unchanged."""
    if not out.failed:
        out.data[out.size - 1] |= <char>0x80
    out.put_byte(0)


cdef inline void put_padded_request(Vec[char]* out, const char* request, uint32_t size, uint32_t end) noexcept nogil:
    """Copy a request, and pad the varint that ends at the offset `end`. The copy is one byte longer."""
    out.put(request, end)
    pad_varint(out)
    out.put(request + end, size - end)


cdef inline Blob* padded_request_new(const char* request, uint32_t size, uint32_t end) noexcept nogil:
    """Like `put_padded_request`, but return the copy as a new blob. Null if out of memory."""
    cdef Vec[char] out
    cdef Blob* padded = blob_begin(&out, <size_t>size + 1)
    if padded == NULL:
        return NULL
    put_padded_request(&out, request, size, end)
    return blob_finish(padded, &out)


cdef inline uint32_t retry_flag_offset(const char* request, uint32_t size) noexcept nogil:
    """Return the offset at which `put_padded_request` must add a zero byte to flag the request as a retry.

    Returns 0 if the request has no deduplication header, or is already flagged.
    """
    cdef Reader r
    if size < DEDUP_HEADER_BYTES or request[0] != DEDUP_LANGUAGE_BYTE:
        return 0
    r = make_reader(request + DEDUP_HEADER_BYTES, size - DEDUP_HEADER_BYTES)
    decode_varint(&r)
    decode_varint(&r)
    return 0 if r.failed or is_varint_padded(r.at) else <uint32_t>(r.at - request)


cdef inline Blob* dedup_flag_as_retry(Blob* request) noexcept nogil:
    """Return a new reference to the request, flagged as a retry if it has a deduplication header. Null if out of memory."""
    cdef uint32_t end = retry_flag_offset(request.bytes(), request.size)
    return padded_request_new(request.bytes(), request.size, end) if end else blob_retain(request)


cdef inline uint32_t dedup_write_header(
        char* into, uint64_t session, uint64_t number, uint64_t below, bint repeated) noexcept nogil:
    """Write a request's header to `into`, a buffer of MAX_DEDUP_HEADER_BYTES. Returns its size, or 0 if it does not fit."""
    cdef Vec[char] out
    out.borrow(into, MAX_DEDUP_HEADER_BYTES)
    out.put_byte(DEDUP_LANGUAGE_BYTE)
    out.put(&session, sizeof(session))
    put_varint(&out, number)
    put_varint(&out, below)
    if repeated:
        pad_varint(&out)
    return 0 if out.failed else <uint32_t>out.size


cdef inline Blob* dedup_prepend_header(const char* head, uint32_t size, Blob* request) noexcept nogil:
    """Return a new blob of the header followed by the request. Null if out of memory, or if `size` is 0."""
    cdef Vec[char] out
    cdef Blob* whole = blob_begin(&out, <size_t>request.size + size) if size else NULL
    if whole == NULL:
        return NULL
    out.put(head, size)
    out.put(request.bytes(), request.size)
    return blob_finish(whole, &out)


cdef inline Blob* dedup_request_new(
        uint64_t session, uint64_t number, uint64_t below, bint repeated, Blob* request) noexcept nogil:
    cdef char head[MAX_DEDUP_HEADER_BYTES]
    return dedup_prepend_header(head, dedup_write_header(head, session, number, below, repeated), request)
