"""Bounds how far the published state lags behind the group (rule 12 in docs/internals/lease-safety.md). Thread-safe."""

from libc.math cimport INFINITY
from libc.stdint cimport int64_t
from libcpp.atomic cimport memory_order_acquire, memory_order_relaxed

from tenure._core.compiled cimport clock_now_ns
from tenure._store.tree.compiled cimport Shared, Slots


cdef inline double max_real_s(const Shared* shared, int64_t measured_ns) noexcept nogil:
    """Convert a measured duration to an upper bound in real seconds, assuming the slowest allowed clock rate."""
    # relaxed: the rate was stored before `fresh_ns`, which the caller has loaded with acquire
    return measured_ns * 1e-9 / shared.slowest_rate.load(memory_order_relaxed)


cdef inline double age_s(const Shared* shared) noexcept nogil:
    """Return the published state's maximum lag behind the group, in seconds; infinite if that is unknown.

    The bound applies to a state that the caller pins after this call.
    """
    # acquire: pairs with the store in `machine_set_freshness`, so the state published before that store is visible
    cdef int64_t fresh_ns = shared.fresh_ns.load(memory_order_acquire)
    cdef int64_t now_ns = clock_now_ns()
    return max_real_s(shared, now_ns - fresh_ns) if 0 < fresh_ns <= now_ns else INFINITY


cdef inline double age_for_read_s(const Shared* shared, Slots* slots) noexcept nogil:
    """Like `age_s`, for a read with `max_age`, which must also see everything that this member has told its clients.

    The age is infinite while the state is behind an answer. The call also asks the member, through this process's `slots`, to
    hold future answers until they are applied. See docs/internals/design/0014-bounded-age.md.
    """
    # relaxed: the request orders no other memory. Storing it each time would take the cache line away from other readers.
    if not slots.has_max_age_reader.load(memory_order_relaxed):
        slots.has_max_age_reader.store(True, memory_order_relaxed)
    # acquire: pairs with the store in `machine_end_early_answers`, so the state published before that store is visible
    return INFINITY if shared.is_behind_answers.load(memory_order_acquire) else age_s(shared)
