"""Records which keys a received entry may change, before it is committed. See `received.pxd`."""

from libcpp.atomic cimport memory_order_release

from tenure._store.state.compiled cimport (
    EFFECT_ATOMIC_WRITE, EFFECT_CLAIM, EFFECT_COPY, EFFECT_DROP, EFFECT_ELEMENT, EFFECT_EXPIRY, EFFECT_FIELD_EXPIRY,
    EFFECT_MESSAGE, EFFECT_MOVE, EFFECT_REMOVE, EFFECT_REMOVE_RANGE, EFFECT_RENEWAL, EFFECT_SPLICE, EFFECT_STRING, EFFECT_TIME,
    ENTRY_FORMAT, ENTRY_HAS_MESSAGES, Change, decode_change,
)
from tenure._store.tree.compiled cimport Reader


cdef inline void atomic_store_max(atomic[int64_t]* word, uint64_t number) noexcept nogil:
    # relaxed: only this thread stores the word, and the release store in `received_publish` publishes it
    if word.load(memory_order_relaxed) < <int64_t>number:
        word.store(<int64_t>number, memory_order_relaxed)


cdef void record_received_change(Shared* shared, uint64_t index, const Change* c) noexcept nogil:
    if c.kind in (
        EFFECT_STRING, EFFECT_DROP, EFFECT_EXPIRY, EFFECT_SPLICE, EFFECT_ELEMENT, EFFECT_REMOVE, EFFECT_REMOVE_RANGE,
        EFFECT_FIELD_EXPIRY, EFFECT_RENEWAL, EFFECT_CLAIM,
    ):
        atomic_store_max(touched_slot(shared, c.key), index)
    elif c.kind == EFFECT_MOVE or c.kind == EFFECT_COPY:
        atomic_store_max(touched_slot(shared, c.key), index)
        atomic_store_max(touched_slot(shared, c.second_key), index)
    elif c.kind == EFFECT_TIME:
        atomic_store_max(&shared.received_time_ms, c.number)
    elif c.kind != EFFECT_ATOMIC_WRITE and c.kind != EFFECT_MESSAGE:
        atomic_store_max(&shared.barrier, index)


cdef void received_add_entry(Shared* shared, uint64_t index, const char* entry, uint32_t size) noexcept nogil:
    cdef Reader r
    cdef Change c
    r.at = entry + 1
    r.end = entry + size
    r.failed = size == 0 or entry[0] & ~ENTRY_HAS_MESSAGES != ENTRY_FORMAT
    c.kind = EFFECT_ATOMIC_WRITE
    while not r.failed and r.at < r.end:
        decode_change(&r, &c)
        if not r.failed:
            record_received_change(shared, index, &c)
    if r.failed:
        atomic_store_max(&shared.barrier, index)


cdef void received_publish(Shared* shared, uint64_t last, bint examined) noexcept nogil:
    if not examined:
        atomic_store_max(&shared.barrier, last)
    # release: pairs with the load in `cover_of` (_core/fence.pxd), whose caller then sees the slots and the barrier
    shared.received.store(<int64_t>last, memory_order_release)
