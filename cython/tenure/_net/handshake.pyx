"""Encodes, decodes and checks handshake frames. The transport acts on the results."""

from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memcmp, memcpy, memset

from tenure._net.wire cimport wire_get16, wire_get32, wire_get64, wire_put16, wire_put32, wire_put64

cdef enum:
    HELLO_VERSION_MAX_OFFSET = 2
    HELLO_PADDING_OFFSET = 4
    HELLO_CLUSTER_ID_OFFSET = 8
    HELLO_FROM_OFFSET = 24
    HELLO_TO_OFFSET = 32
    HELLO_START_COUNTER_OFFSET = 40
    HELLO_NONCE_OFFSET = 48

cdef enum:
    REFUSED_ALIVE_OFFSET = 4
    REFUSED_START_COUNTER_OFFSET = 8
    REFUSED_TERM_OFFSET = 16
    REFUSED_INDEX_OFFSET = 24
    REFUSED_GROUP_NONCE_OFFSET = 32


cdef uint32_t append_group_count(char* frame, uint32_t size, uint32_t groups) noexcept nogil:
    if groups == 0:
        return size
    wire_put32(frame + size, groups)
    return size + GROUP_COUNT_BYTES


cdef uint32_t read_group_count(const char* frame, size_t size, size_t offset) noexcept nogil:
    return wire_get32(frame + offset) if size >= offset + GROUP_COUNT_BYTES else 0


cdef uint32_t hello_encode(const Hello* hello, char* into) noexcept nogil:
    wire_put16(into, hello.version_min)
    wire_put16(into + HELLO_VERSION_MAX_OFFSET, hello.version_max)
    wire_put32(into + HELLO_PADDING_OFFSET, 0)
    memcpy(into + HELLO_CLUSTER_ID_OFFSET, hello.cluster_id, sizeof(hello.cluster_id))
    wire_put64(into + HELLO_FROM_OFFSET, hello.from_)
    wire_put64(into + HELLO_TO_OFFSET, hello.to)
    wire_put64(into + HELLO_START_COUNTER_OFFSET, hello.start_counter)
    wire_put64(into + HELLO_NONCE_OFFSET, hello.nonce)
    return append_group_count(into, HELLO_BYTES, hello.groups)


cdef bint hello_decode(const char* data, size_t size, Hello* into) noexcept nogil:
    if size < HELLO_BYTES or wire_get32(data + HELLO_PADDING_OFFSET) != 0:
        return False
    into.version_min = wire_get16(data)
    into.version_max = wire_get16(data + HELLO_VERSION_MAX_OFFSET)
    memcpy(into.cluster_id, data + HELLO_CLUSTER_ID_OFFSET, sizeof(into.cluster_id))
    into.from_ = wire_get64(data + HELLO_FROM_OFFSET)
    into.to = wire_get64(data + HELLO_TO_OFFSET)
    into.start_counter = wire_get64(data + HELLO_START_COUNTER_OFFSET)
    into.nonce = wire_get64(data + HELLO_NONCE_OFFSET)
    into.groups = read_group_count(data, size, HELLO_BYTES)
    return into.version_min <= into.version_max


cdef uint32_t refused_encode(const RefusedFrame* refused, char* into) noexcept nogil:
    wire_put32(into, refused.code)
    wire_put32(into + REFUSED_ALIVE_OFFSET, refused.is_duplicate_alive)
    wire_put64(into + REFUSED_START_COUNTER_OFFSET, refused.start_counter)
    wire_put64(into + REFUSED_TERM_OFFSET, refused.acked_term)
    wire_put64(into + REFUSED_INDEX_OFFSET, refused.acked_index)
    wire_put64(into + REFUSED_GROUP_NONCE_OFFSET, refused.group_nonce)
    return append_group_count(into, REFUSED_BYTES, refused.groups)


cdef bint refused_decode(const char* data, size_t size, RefusedFrame* into) noexcept nogil:
    cdef char known[REFUSED_BYTES]
    cdef uint32_t code, alive
    if size < sizeof(code):
        return False
    memset(known, 0, sizeof(known))
    memcpy(known, data, min(size, sizeof(known)))
    code = wire_get32(known)
    alive = wire_get32(known + REFUSED_ALIVE_OFFSET)
    if code == REFUSAL_NONE or alive > 1:
        return False
    # a later build may have reasons that this one does not know
    into.code = <Refusal>code if code < REFUSAL_CODE_COUNT else REFUSAL_VERSION
    into.is_duplicate_alive = alive
    into.start_counter = wire_get64(known + REFUSED_START_COUNTER_OFFSET)
    into.acked_term = wire_get64(known + REFUSED_TERM_OFFSET)
    into.acked_index = wire_get64(known + REFUSED_INDEX_OFFSET)
    into.group_nonce = wire_get64(known + REFUSED_GROUP_NONCE_OFFSET)
    into.groups = read_group_count(data, size, REFUSED_BYTES)
    return True


cdef Refusal hello_check(const Hello* mine, const Hello* theirs) noexcept nogil:
    if theirs.version_min > mine.version_max or theirs.version_max < mine.version_min:
        return REFUSAL_VERSION
    if memcmp(theirs.cluster_id, mine.cluster_id, sizeof(theirs.cluster_id)) != 0:
        return REFUSAL_CLUSTER
    if theirs.to != mine.from_:
        return REFUSAL_TARGET
    if theirs.groups != 0 and mine.groups != 0 and theirs.groups != mine.groups:
        return REFUSAL_GROUPS
    return REFUSAL_NONE


cdef Refusal incarnation_check(const Incarnation* known, uint64_t start_counter, uint64_t nonce) noexcept nogil:
    if not known.known or start_counter > known.start_counter:
        return REFUSAL_NONE
    if start_counter < known.start_counter:
        return REFUSAL_STALE
    return REFUSAL_NONE if nonce == known.nonce else REFUSAL_DUPLICATE
