"""See `reading.pxd`."""

import enum

from libc.stdint cimport UINT32_MAX
from libc.string cimport memcpy

from cpython.bytes cimport PyBytes_FromStringAndSize

from tenure._store.effects cimport end_of, key_find
from tenure._store.elements cimport TYPE_STRING, value_bytes
from tenure._store.store cimport store_time_ms

from tenure.errors import InvalidArgument

cdef enum:
    LARGE_BYTES = 1 << 18       # a copy of so much takes long enough to let other threads run


class Answer(enum.Enum):
    """What a read comes to that is no value."""

    UNDECIDED = "undecided"


UNDECIDED = Answer.UNDECIDED


cdef ExpiryState expiry_state_of(const Root* root, const Item* item, const Store* store) noexcept nogil:
    cdef int64_t end_ms = end_of(item)
    if end_ms == 0:
        return EXPIRY_PENDING
    if end_ms <= <int64_t>root.time_ms:
        return EXPIRY_PASSED       # nobody will ever judge by an earlier time
    return EXPIRY_PENDING if store == NULL or end_ms > store_time_ms(store) else EXPIRY_UNDECIDED


cdef int key_of(bytes data, Key* key) except -1:
    if <size_t>len(data) > UINT32_MAX:
        raise InvalidArgument("key: it is longer than 32 bits can say", field="key")
    key.bytes = data
    key.size = <uint32_t>len(data)
    return 0


cdef object string_of(const char* base, const Item* item):
    cdef Key value = value_bytes(base, item)
    cdef bytes large
    cdef char* into
    if value.size < LARGE_BYTES:
        return PyBytes_FromStringAndSize(value.bytes, value.size)
    large = PyBytes_FromStringAndSize(NULL, value.size)
    into = large
    with nogil:
        memcpy(into, value.bytes, value.size)
    return large


cdef object read_string(const Store* store, const Root* root, uint32_t database, Key key, bint settled):
    cdef const char* base = store.versions.base
    cdef const Item* item = key_find(base, root, database, key)
    cdef const Store* clock = NULL
    cdef ExpiryState life
    if item == NULL:
        return None
    if not settled:
        clock = store
    life = expiry_state_of(root, item, clock)
    if life != EXPIRY_PENDING:
        return None if life == EXPIRY_PASSED else UNDECIDED
    if item.type != TYPE_STRING:
        raise InvalidArgument("the value is a collection, made by a Redis client", reason="wrong_type")
    return string_of(base, item)


cdef object read_ttl(const Store* store, const Root* root, uint32_t database, Key key, bint settled):
    cdef const Item* item = key_find(store.versions.base, root, database, key)
    cdef const Store* clock = NULL
    cdef ExpiryState life
    if item == NULL:
        return None
    if not settled:
        clock = store
    life = expiry_state_of(root, item, clock)
    if life != EXPIRY_PENDING:
        return None if life == EXPIRY_PASSED else UNDECIDED
    if end_of(item) == 0:
        return -1
    return max(end_of(item) - max(<int64_t>root.time_ms, store_time_ms(store)), 0)
