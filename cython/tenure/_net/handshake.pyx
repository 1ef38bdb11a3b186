"""Encodes, decodes and checks handshake frames. The transport acts on the results."""

from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memcmp, memcpy, memset

from tenure._net.wire cimport wire_get16, wire_get32, wire_get64, wire_put16, wire_put32, wire_put64


cdef uint32_t append_groups(char* frame, uint32_t size, uint32_t groups) noexcept nogil:
    if groups == 0:
        return size
    wire_put32(frame + size, groups)
    return size + GROUPS_BYTES


cdef uint32_t groups_after(const char* frame, size_t size, size_t offset) noexcept nogil:
    return wire_get32(frame + offset) if size >= offset + GROUPS_BYTES else 0


cdef uint32_t hello_encode(const Hello* hello, char* into) noexcept nogil:
    wire_put16(into, hello.version_min)
    wire_put16(into + 2, hello.version_max)
    wire_put32(into + 4, 0)
    memcpy(into + 8, hello.cluster_id, 16)
    wire_put64(into + 24, hello.from_)
    wire_put64(into + 32, hello.to)
    wire_put64(into + 40, hello.start_counter)
    wire_put64(into + 48, hello.nonce)
    return append_groups(into, HELLO_BYTES, hello.groups)


cdef bint hello_decode(const char* data, size_t size, Hello* into) noexcept nogil:
    if size < HELLO_BYTES or wire_get32(data + 4) != 0:
        return False
    into.version_min = wire_get16(data)
    into.version_max = wire_get16(data + 2)
    memcpy(into.cluster_id, data + 8, 16)
    into.from_ = wire_get64(data + 24)
    into.to = wire_get64(data + 32)
    into.start_counter = wire_get64(data + 40)
    into.nonce = wire_get64(data + 48)
    into.groups = groups_after(data, size, HELLO_BYTES)
    return into.version_min <= into.version_max


cdef uint32_t refused_encode(const Refused* refused, char* into) noexcept nogil:
    wire_put32(into, refused.code)
    wire_put32(into + 4, refused.alive)
    wire_put64(into + 8, refused.start_counter)
    wire_put64(into + 16, refused.word_term)
    wire_put64(into + 24, refused.word_index)
    wire_put64(into + 32, refused.group_nonce)
    return append_groups(into, REFUSED_BYTES, refused.groups)


cdef bint refused_decode(const char* data, size_t size, Refused* into) noexcept nogil:
    cdef char known[REFUSED_BYTES]
    cdef uint32_t code, alive
    if size < sizeof(code):
        return False
    memset(known, 0, sizeof(known))
    memcpy(known, data, min(size, sizeof(known)))
    code = wire_get32(known)
    alive = wire_get32(known + 4)
    if code == REFUSAL_NONE or alive > 1:
        return False
    # a later build may have reasons that this one does not know
    into.code = <Refusal>code if code < REFUSAL_CODES else REFUSAL_VERSION
    into.alive = alive
    into.start_counter = wire_get64(known + 8)
    into.word_term = wire_get64(known + 16)
    into.word_index = wire_get64(known + 24)
    into.group_nonce = wire_get64(known + 32)
    into.groups = groups_after(data, size, REFUSED_BYTES)
    return True


cdef Refusal hello_check(const Hello* mine, const Hello* theirs) noexcept nogil:
    if theirs.version_min > mine.version_max or theirs.version_max < mine.version_min:
        return REFUSAL_VERSION
    if memcmp(theirs.cluster_id, mine.cluster_id, 16) != 0:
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
