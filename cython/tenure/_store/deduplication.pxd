"""Deduplication: a request with an unknown outcome may be resent, and is still executed only once. See rule 10 in
docs/design/0007-evaluation.md, and Ongaro's dissertation, section 6.3.

Each client has a *session*, a random number, and counts its requests. What the leader answers to one that changed
something is kept in the state, in the same batch, and a repetition gets it from there, wherever it arrives.

A request that changed nothing leaves no record and is evaluated again: a repeated deletion removes a key that was created
in between. So a client must use only the answer to its last attempt. Forwarders do (a late answer finds no slot), and so
do clients that retry on a new connection.

The requests of one connection have an order. A retry that was evaluated again after a later request of its
connection took effect would see that: a pipeline's LRANGE would miss the list that its DEL has removed. So such
numbers name their connection (`number_in_line`), and then the repetition is refused. The answer to the first attempt is
lost, and its outcome unknown. Numbers without a connection have no order among each other.

Two processes may come to share a session, as copies of one: then both give the same number to different requests. The
numbers of tenure's own clients (`number_for_client`) therefore end in a digest of the request, and the second one is
refused. To builds that do not check it this is a number like any other.

    request    language u8 = 3, session u64, then numbers (codec.pxd): number, below; a request in another language
    state      of the group's own database: key "once" and the session;
               a hash: number u64 (highest byte first) -> answer, `below` of the same request u64

`below` means that the session has the outcomes of all lower numbers, so their answers are dropped. It never decreases, so
the last stored answer shows which requests are finished, and late copies of those are refused. A session expires a day
after its last stored answer. Clients retry for at most REPEATED_MS.
"""

from libc.stdint cimport UINT32_MAX, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from tenure._core.blob cimport Blob, blob_new
from tenure._core.vec cimport Vec
from tenure._store.codec cimport put_number

cdef enum:
    LINE_BITS = 16
    DIGEST_BITS = 24
    HEAD_NAME = 3               # the language (machine.pxd)
    HEAD_BYTES = 9              # language and session
    MOST_HEAD_BYTES = 29        # ... and two numbers
    # The retry period after it may have been executed, by a clock that counts during a suspend.
    REPEATED_MS = 43200000

cdef inline uint64_t number_in_line(uint64_t number, uint64_t line) noexcept nogil:
    """Combine a request's number with its *line*, the connection whose requests are ordered. A session has about 65,000
    lines. Connections that share one get more unknown outcomes, but no wrong ones. Plain counters never reach these
    numbers.
    """
    return <uint64_t>1 << 62 | number << LINE_BITS | (line & ((1 << LINE_BITS) - 1))


cdef inline uint64_t number_for_client(uint64_t number, uint64_t digest) noexcept nogil:
    return <uint64_t>1 << 61 | number << DIGEST_BITS | (digest & ((1 << DIGEST_BITS) - 1))


cdef inline uint32_t dedup_head(char* into, uint64_t session, uint64_t number, uint64_t below) noexcept nogil:
    """Write the header that precedes the request, and return its size. `into` must have room for it."""
    cdef Vec[char] out
    memset(&out, 0, sizeof(out))
    out.data = into
    into[0] = HEAD_NAME
    memcpy(into + 1, &session, sizeof(session))
    out.size = HEAD_BYTES
    put_number(&out, number)
    put_number(&out, below)
    return <uint32_t>out.size


cdef inline Blob* dedup_join(const char* head, uint32_t size, Blob* request) noexcept nogil:
    """Null without memory."""
    cdef Blob* whole = NULL
    if <uint64_t>request.size + size <= <uint64_t>UINT32_MAX - sizeof(Blob):
        whole = blob_new(NULL, request.size + size)
    if whole != NULL:
        memcpy(whole.bytes(), head, size)
        memcpy(whole.bytes() + size, request.bytes(), request.size)
    return whole


cdef inline Blob* dedup_new(uint64_t session, uint64_t number, uint64_t below, Blob* request) noexcept nogil:
    cdef char head[MOST_HEAD_BYTES]
    return dedup_join(head, dedup_head(head, session, number, below), request)
