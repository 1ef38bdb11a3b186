"""Decides, once for each group, whether its default memory limit keeps a reserve. See `state/default_limit.pxd`."""

from libc.stdint cimport int64_t, uint64_t

from tenure._store.state.compiled cimport (
    RESERVE_GIVEN_UP, RESERVE_KEPT, RESERVE_UNDECIDED, DefaultLimit, ReserveDecision, Store, put_reserve_decision,
    store_begin_write, store_reload_settings, stored_reserve_decision,
)
from tenure._store.state.state_size cimport state_bytes
from tenure._store.tree.compiled cimport Root


cdef extern from * nogil:
    const int RELAXED_ORDER "__ATOMIC_RELAXED"
    uint64_t load_flag "__atomic_load_n"(const uint64_t* word, int order) noexcept
    void store_flag "__atomic_store_n"(uint64_t* word, uint64_t value, int order) noexcept


cdef bint may_have_outgrown_reserve(Store* s, const Root* root) noexcept nogil:
    """Whether an older release may have let the store outgrow its reserve. Once the answer is no, it stays no."""
    # relaxed: the flag publishes no other data
    if not load_flag(&s.ran_without_reserve, RELAXED_ORDER):
        return False
    if state_bytes(root) > s.startup_settings.default_limit.safe_bytes:
        return True
    store_flag(&s.ran_without_reserve, 0, RELAXED_ORDER)    # relaxed: as above
    return False


cdef void decide_on_reserve(Store* s, int64_t now_ms) noexcept nogil:
    """Called on the leader before it evaluates any request, and at each tick, which retries a failed write."""
    cdef const DefaultLimit* limit = &s.startup_settings.default_limit
    cdef const Root* head = &s.versions.head
    if limit.safe_bytes == 0:
        return
    cdef ReserveDecision decision = stored_reserve_decision(s.versions.base, head)
    cdef bint gives_up = may_have_outgrown_reserve(s, head) or (
        decision == RESERVE_UNDECIDED and state_bytes(head) > limit.outgrown_bytes)
    s.must_record_reserve = decision == RESERVE_UNDECIDED and not gives_up
    if gives_up and decision != RESERVE_GIVEN_UP:
        store_begin_write(s, now_ms, NULL)
        put_reserve_decision(&s.head, RESERVE_GIVEN_UP)
        store_reload_settings(s)


cdef inline void record_kept_reserve(Store* s) noexcept nogil:
    """Add the decision to an entry that is logged anyway, so that it costs no write and no version of its own."""
    if s.must_record_reserve and s.entry.size != 0:
        s.must_record_reserve = False
        s.head.write_has_begun = True
        put_reserve_decision(&s.head, RESERVE_KEPT)
        store_reload_settings(s)
