"""Which keys the entries that a member has received may change (rule 15 in docs/internals/lease-safety.md).

Under a grant, a read of a key needs only the entries that may touch it. Several keys share a slot, so the answer errs on
the side of asking. The loop's thread writes; any thread reads, also in an attached process.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libcpp.atomic cimport atomic, memory_order_relaxed

from tenure._core.fence cimport Cover, is_whole
from tenure._store.tree.node cimport Key
from tenure._store.tree.versions cimport TOUCHED_SLOTS, Shared


cdef extern from "tenure/_store/tree/digest.hpp" namespace "tenure" nogil:
    uint64_t digest_bytes(const char* bytes, size_t size, uint64_t seed) noexcept


cdef inline atomic[int64_t]* slot_of(const Shared* shared, Key key) noexcept nogil:
    return <atomic[int64_t]*>&shared.touched[digest_bytes(key.bytes, key.size, 0) % TOUCHED_SLOTS]


cdef inline bint covers_key(const Shared* shared, Cover cover, Key key) noexcept nogil:
    """Whether a state that is pinned after `cover` was taken has the key's linearizable value, apart from its expiry."""
    if is_whole(cover):
        return True
    # relaxed: both were stored before `cover.received`, and only rise
    return cover.applied >= max(shared.barrier.load(memory_order_relaxed), slot_of(shared, key).load(memory_order_relaxed))


cdef inline int64_t received_time_ms(const Shared* shared) noexcept nogil:
    """Another member may have shown that a key has expired by this instant, whatever this machine's clock says (H47)."""
    return shared.received_time_ms.load(memory_order_relaxed)       # relaxed: as above


cdef void received_entry(Shared* shared, uint64_t index, const char* entry, uint32_t size) noexcept nogil
# The log ends at `last`. Without `examined`, some of its entries were not passed to `received_entry`.
cdef void received_publish(Shared* shared, uint64_t last, bint examined) noexcept nogil
