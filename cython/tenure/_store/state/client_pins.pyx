"""Keeps the table of clients' pins, and bounds their number, their time and their memory. See `client_pins.pxd`."""

from libc.stdint cimport INT64_MAX, UINT64_MAX, int64_t, uint32_t, uint64_t
from libc.string cimport memset

from tenure._core.compiled cimport clock_monotonic_coarse_ns
from tenure._store.state.state_size cimport head_bytes
from tenure._store.tree.compiled cimport Root, Versions, hold_end, versions_hold

cdef extern from "<pthread.h>" nogil:
    int pthread_mutex_init(pthread_mutex_t* mutex, const void* attributes) noexcept
    int pthread_mutex_lock(pthread_mutex_t* mutex) noexcept
    int pthread_mutex_unlock(pthread_mutex_t* mutex) noexcept

cdef extern from *:
    """
    // relaxed (both): these words publish no other data, since the table itself is guarded by its mutex
    static inline uint64_t load_pin_word(const uint64_t* word) { return __atomic_load_n(word, __ATOMIC_RELAXED); }
    static inline void store_pin_word(uint64_t* word, uint64_t value) { __atomic_store_n(word, value, __ATOMIC_RELAXED); }
    """
    uint64_t load_pin_word(const uint64_t* word) noexcept nogil
    void store_pin_word(uint64_t* word, uint64_t value) noexcept nogil

cdef enum:
    # Pinned states may take this share of the memory limit, on top of that limit, but no more than MAX_PINNED_BYTES.
    PINNED_SHARE_DIVISOR = 8
    MAX_PINNED_BYTES = 256 << 20
    PIN_TRIM_INTERVAL_NS = 100_000_000


cdef void client_pins_init(ClientPins* pins) noexcept nogil:
    pthread_mutex_init(&pins.mutex, NULL)
    pins.others_bytes = UINT64_MAX


# ------------------------------------------------------------------------------------------------- under the mutex

cdef ClientPin* find_pin(ClientPins* pins, uint64_t version) noexcept nogil:
    cdef uint32_t i
    for i in range(<uint32_t>MAX_CLIENT_PINS):
        if pins.entries[i].version == version and pins.entries[i].hold != NULL:
            return &pins.entries[i]
    return NULL


cdef void extend_pin(ClientPin* pin, uint32_t duration) noexcept nogil:
    cdef int64_t seconds = 300 if duration == PIN_FOR_LOOP else 20 if duration == PIN_FOR_PAGE else 10
    if duration != PIN_NOT_NEEDED:
        pin.ends_ns = max(pin.ends_ns, clock_monotonic_coarse_ns() + seconds * 1_000_000_000)
        pin.duration = max(pin.duration, duration)


cdef void end_pin(ClientPins* pins, Versions* v, ClientPin* pin) noexcept nogil:
    hold_end(v, pin.hold)
    store_pin_word(&pins.count, pins.count - 1)
    store_pin_word(&pins.dropped, pins.dropped + (pin.ends_ns > clock_monotonic_coarse_ns()))
    memset(pin, 0, sizeof(ClientPin))


cdef void end_pins_until(ClientPins* pins, Versions* v, int64_t until_ns) noexcept nogil:
    cdef ClientPin* pin
    cdef uint32_t i
    for i in range(<uint32_t>MAX_CLIENT_PINS):
        pin = &pins.entries[i]
        if pin.hold != NULL and pin.readers == 0 and pin.ends_ns <= until_ns:
            end_pin(pins, v, pin)


cdef ClientPin* end_earliest_pin(ClientPins* pins, Versions* v, uint32_t duration) noexcept nogil:
    """End the idle pin that would end first, and return its entry, or null. A nonzero `duration` selects among the pins."""
    cdef ClientPin* first = NULL
    cdef ClientPin* pin
    cdef uint32_t i
    for i in range(<uint32_t>MAX_CLIENT_PINS):
        pin = &pins.entries[i]
        if pin.hold != NULL and pin.readers == 0 and duration in (PIN_NOT_NEEDED, pin.duration) and (
                first == NULL or pin.ends_ns < first.ends_ns):
            first = pin
    if first != NULL:
        end_pin(pins, v, first)
    return first


cdef ClientPin* free_pin_entry(ClientPins* pins, Versions* v) noexcept nogil:
    """Return a free entry, or null. The commonest duration gives way, so that no kind of reader drives out the others."""
    cdef uint32_t counts[<int>PIN_DURATION_COUNT]
    cdef uint32_t i, commonest = PIN_FOR_READ
    memset(counts, 0, sizeof(counts))
    for i in range(<uint32_t>MAX_CLIENT_PINS):
        if pins.entries[i].hold == NULL:
            return &pins.entries[i]
        counts[pins.entries[i].duration] += 1
    for i in range(<uint32_t>PIN_DURATION_COUNT):
        commonest = i if counts[i] > counts[commonest] else commonest
    return end_earliest_pin(pins, v, commonest)


# --------------------------------------------------------------------------------------------------------- readers

cdef bint client_pins_add(ClientPins* pins, Versions* v, const Root* root, uint32_t duration) noexcept nogil:
    pthread_mutex_lock(&pins.mutex)
    cdef ClientPin* pin = find_pin(pins, root.version)
    if pin == NULL and not pins.is_closed:
        pin = free_pin_entry(pins, v)
        if pin != NULL:
            store_pin_word(&pins.may_retain, 1)
            pin.hold, pin.version = versions_hold(v, root), root.version
            store_pin_word(&pins.count, pins.count + (pin.hold != NULL))
    cdef bint is_pinned = pin != NULL and pin.hold != NULL
    if is_pinned:
        extend_pin(pin, duration)
    pthread_mutex_unlock(&pins.mutex)
    return is_pinned


cdef ClientPin* client_pins_enter(ClientPins* pins, uint64_t version) noexcept nogil:
    pthread_mutex_lock(&pins.mutex)
    cdef ClientPin* pin = find_pin(pins, version)
    if pin != NULL:
        pin.readers += 1
    pthread_mutex_unlock(&pins.mutex)
    return pin


cdef void client_pins_leave(ClientPins* pins, ClientPin* pin, uint32_t duration) noexcept nogil:
    pthread_mutex_lock(&pins.mutex)
    pin.readers -= 1
    extend_pin(pin, duration)
    pthread_mutex_unlock(&pins.mutex)


cdef void client_pins_drop_all(ClientPins* pins, Versions* v) noexcept nogil:
    pthread_mutex_lock(&pins.mutex)
    end_pins_until(pins, v, INT64_MAX)
    pthread_mutex_unlock(&pins.mutex)


# ---------------------------------------------------------------------------------------------- the store's writer

cdef bint pins_exceed_budget(ClientPins* pins, const Versions* v, uint64_t limit_bytes) noexcept nogil:
    """Whether old states have grown by more than the pins' budget, or take more than that above the memory limit."""
    cdef uint64_t used = v.space.used_bytes, head = head_bytes(v)
    cdef uint64_t budget = min(limit_bytes // PINNED_SHARE_DIVISOR, <uint64_t>MAX_PINNED_BYTES)
    pins.others_bytes = min(pins.others_bytes, used - head)
    return used - head - pins.others_bytes > budget or used - min(max(limit_bytes, head), used) > budget


cdef bint client_pins_trim(ClientPins* pins, Versions* v, uint64_t limit_bytes, bint may_refuse_writes) noexcept nogil:
    """End the pins whose time is over, and others if their memory is needed. Returns whether any has ended.

    Call this right after `versions_reclaim`. `may_refuse_writes` says that the store refuses writes while readers keep it
    above its limit. If there are other readers then, all pins go, so that they are never the reason for a refusal.
    """
    if v.tasks.size or v.ended_holds.size:
        return False            # memory that is about to be freed would count as pinned
    cdef int64_t now_ns = clock_monotonic_coarse_ns()
    cdef bint is_large = pins_exceed_budget(pins, v, limit_bytes)
    cdef bint is_above_limit = may_refuse_writes and v.space.used_bytes > limit_bytes
    if not (is_large or is_above_limit or pins.is_closed or now_ns >= pins.next_trim_ns):
        return False
    pthread_mutex_lock(&pins.mutex)
    cdef uint64_t before = pins.count
    pins.is_closed = is_above_limit and v.seen_holds.size > before
    if before == 0:
        store_pin_word(&pins.may_retain, 0)
        pins.others_bytes = UINT64_MAX
    elif pins.is_closed or now_ns >= pins.next_trim_ns:
        end_pins_until(pins, v, INT64_MAX if pins.is_closed else now_ns)
        pins.next_trim_ns = now_ns + PIN_TRIM_INTERVAL_NS
    elif is_large:
        end_earliest_pin(pins, v, PIN_NOT_NEEDED)
    cdef bint has_ended = pins.count < before
    pthread_mutex_unlock(&pins.mutex)
    return has_ended
