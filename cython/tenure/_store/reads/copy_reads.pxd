# Decides whether a read may use a copy that follows an external log. See `copy_reads.pyx`.

cimport cython
from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memcmp
from libcpp.atomic cimport atomic, memory_order_relaxed

from tenure._core.compiled cimport ReadSource
from tenure._store.freshness cimport MAX_PREFIXES, Freshness, copy_age_s, is_leased
from tenure._store.tree.compiled cimport Key
from tenure._store.views.compiled cimport View

cdef struct ReadDemand:
    atomic[double] max_age_s           # the smallest `max_age` requested since the last `CopyUse.take`
    atomic[uint64_t] read_prefix_mask  # a bit for each prefix that was read since the last `CopyUse.take`
    int count
    Key prefixes[MAX_PREFIXES]


cdef class CopyUse:
    cdef ReadDemand demand
    cdef readonly tuple prefixes


cdef class CopyReader:
    cdef View view
    cdef const Freshness* freshness
    cdef CopyUse owner          # keeps `demand` alive
    cdef ReadDemand* demand


cdef class CopyCell:
    cdef CopyReader current
    cdef readonly CopyUse use
    cdef public uint32_t freshness_offset
    cdef ReadSource source      # exposes `current` to the C interface
    cdef object __weakref__


cdef inline CopyReader current_reader(CopyCell cell):
    with cython.critical_section(cell):
        return cell.current


cdef inline double record_demand_and_get_age(const Freshness* freshness, ReadDemand* demand, double max_age_s) noexcept nogil:
    """Return the copy's age in seconds, and record that a reader has asked for `max_age_s`."""
    # relaxed: the value is only a hint for how often to poll the log. Compare first, because an unnecessary store would
    # take the cache line from other readers.
    if max_age_s < demand.max_age_s.load(memory_order_relaxed):
        demand.max_age_s.store(max_age_s, memory_order_relaxed)
    return copy_age_s(freshness)


cdef inline bint can_copy_answer(const Freshness* freshness, ReadDemand* demand, Key key, double max_age_s) noexcept nogil:
    """Whether this copy of the store is recent enough to answer a read of `key`.

    The result holds for a state that the caller pins after this call. A `max_age_s` of 0 asks for the linearizable
    value.
    """
    cdef int i
    if max_age_s > 0:
        return record_demand_and_get_age(freshness, demand, max_age_s) < max_age_s
    for i in range(demand.count):
        if key.size >= demand.prefixes[i].size and memcmp(key.bytes, demand.prefixes[i].bytes, demand.prefixes[i].size) == 0:
            # relaxed: the bit is only a hint to poll the log and renew this lease, and orders no other access
            if not demand.read_prefix_mask.load(memory_order_relaxed) >> i & 1:
                demand.read_prefix_mask.fetch_or(<uint64_t>1 << i, memory_order_relaxed)
            return is_leased(freshness, i)
    return False
