# Tracks which keys a member's received log entries may change (rule 15 in docs/internals/lease-safety.md).
#
# Under a grant, a read only needs the entries that may change its key to be applied. A table maps the key's hash to the index
# of the last such entry. Several keys share a slot, so a read may go to the leader unnecessarily. The loop thread writes the
# table; any thread may read it, even in an attached process.
#
# The *barrier* is the index of the last entry that must be assumed to change every key.

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libcpp.atomic cimport atomic, memory_order_relaxed

from tenure._core.compiled cimport Cover, covers_all_keys
from tenure._store.tree.compiled cimport TOUCHED_SLOTS, Key, Shared


cdef extern from "tenure/_store/tree/digest.hpp" namespace "tenure" nogil:
    uint64_t digest_bytes(const char* bytes, size_t size, uint64_t seed) noexcept


cdef inline atomic[int64_t]* touched_slot(const Shared* shared, Key key) noexcept nogil:
    return <atomic[int64_t]*>&shared.touched[digest_bytes(key.bytes, key.size, 0) % TOUCHED_SLOTS]


cdef inline bint is_key_covered(const Shared* shared, Cover cover, Key key) noexcept nogil:
    """Whether a local read of `key` is linearizable, given `cover`, the result of a lease or grant check.

    The caller must pin the state after that check. Whether the key has expired is a separate question.
    """
    if covers_all_keys(cover):
        return True
    # relaxed: `barrier` and the key's slot only increase, and both were stored before the release store in
    # `received_publish` that `cover.received` was read from
    return cover.applied >= max(shared.barrier.load(memory_order_relaxed), touched_slot(shared, key).load(memory_order_relaxed))


cdef inline int64_t received_time_ms(const Shared* shared) noexcept nogil:
    """Return the latest group time in the received entries.

    If a key expires by that time, another member may already have reported it as expired, whatever this machine's clock
    says (H47 in docs/internals/lease-safety.md).
    """
    # relaxed: the time was stored before the release store in `received_publish`, and only increases
    return shared.received_time_ms.load(memory_order_relaxed)


cdef void received_add_entry(Shared* shared, uint64_t index, const char* entry, uint32_t size) noexcept nogil
# Tells readers that the log ends at index `last`. If `examined` is False, some entries were not passed to
# `received_add_entry`, so readers must assume that the entries up to `last` change every key.
cdef void received_publish(Shared* shared, uint64_t last, bint examined) noexcept nogil
