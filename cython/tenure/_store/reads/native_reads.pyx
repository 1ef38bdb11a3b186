"""Reads keys for the C interface into the caller's buffer, without the GIL, system calls or allocations. Thread-safe.

These reads take the steps of `lease_reads.pyx` in the same order. Where that file would take the general path, wait or
raise, they return TENURE_ASK, which means that local memory cannot answer. A read runs between `read_begin` and `read_end`
(_core/read_source.hpp), so its view is alive and belongs to this process.
"""

from libc.stdint cimport UINT32_MAX, int32_t, int64_t, uint32_t
from libc.string cimport memcpy
from libcpp cimport bool as cbool
from libcpp.atomic cimport memory_order_release, memory_order_seq_cst

from tenure._core.compiled cimport Fence, ReadSource, ReadTarget, target_cover
from tenure._store.compiled cimport KeyValueMachine
from tenure._store.state.compiled cimport TYPE_STRING, is_claimed, record_read, value_bytes
from tenure._store.tree.compiled cimport (
    NO_VERSION, Item, Key, ReaderSlot, Root, Shared, Slots, slot_is_intact, slots_try_pin, space_at, tree_find,
)
from tenure._store.views.age cimport age_for_read_s
from tenure._store.views.compiled cimport (
    EXPIRY_PASSED, EXPIRY_UNDECIDED, AttachedReader, ExpiryState, View, expiry_state_of, is_from_this_process,
    is_key_covered,
)
from tenure._store.views.mapping cimport is_alive


cdef extern from "tenure/capi.hpp":
    const int64_t TENURE_ASK
    const int64_t TENURE_MISSING


cdef cbool member_is_alive(const ReadTarget* target) noexcept nogil:
    return is_alive((<AttachedReader>target.view).words)


cdef inline bint is_recent(const ReadTarget* target, int64_t max_age_ns) noexcept nogil:
    """Whether the state is younger than `max_age_ns`.

    A dead member's state is never recent: it lacks what this process has written through the member's replacement.
    """
    return (
        max_age_ns > 0
        and (target.is_alive == NULL or member_is_alive(target))
        and age_for_read_s((<View>target.view).shared, (<View>target.view).slots) < max_age_ns * 1e-9)


cdef inline int64_t copy_value(
        const char* base, const Shared* shared, const ReaderSlot* pin, Key key, char* buffer, size_t capacity) noexcept nogil:
    """Copy a key's value into `buffer` if it fits. Returns the value's size, TENURE_MISSING or TENURE_ASK.

    Afterwards the caller must check that `pin` was not revoked, or the result may come from freed memory (A6 in
    docs/internals/design/0012-attached-processes.md).
    """
    # seq_cst: this load is ordered after the caller's store to `pin`, so either the writer sees the pin, or this load
    # sees the newest root
    cdef const Root* root = <const Root*>space_at(base, shared.published.load(memory_order_seq_cst))
    if is_claimed(base, root, 0, key):
        return TENURE_ASK
    cdef const Item* item = tree_find(base, root.databases[0].keys, key)
    if item == NULL:
        return TENURE_MISSING
    cdef ExpiryState expiry = expiry_state_of(root, item, shared)
    if expiry == EXPIRY_PASSED:
        return TENURE_MISSING
    if expiry == EXPIRY_UNDECIDED or item.type != TYPE_STRING:
        return TENURE_ASK
    cdef Key value = value_bytes(base, item)
    # Check the pin before copying: if it was revoked, `value.size` may come from freed memory, and be gigabytes.
    if 0 < value.size <= capacity and slot_is_intact(pin):
        memcpy(buffer, value.bytes, value.size)
    return value.size


cdef int64_t get_from_member(
        const ReadTarget* target, const char* key, size_t key_size, int64_t max_age_ns, char* buffer, size_t capacity
) noexcept nogil:
    cdef const Shared* shared = (<View>target.view).shared
    cdef Key name = Key(key, <uint32_t>key_size) if key_size else Key("", 0)    # `key` may be NULL if its size is 0
    if key_size > UINT32_MAX or max_age_ns < 0:
        return TENURE_ASK
    if not (is_recent(target, max_age_ns) or is_key_covered(shared, target_cover(target), name)):
        return TENURE_ASK
    return read_newest_value(target.view, name, buffer, capacity)


cdef int64_t read_newest_value(void* view, Key key, char* buffer, size_t capacity) noexcept nogil:
    """Copies a key's value from the newest state of a `View` into `buffer`, if it fits. Returns the value's size,
    TENURE_MISSING or TENURE_ASK. The caller must have checked the lease or the state's age.
    """
    cdef Slots* slots = (<View>view).slots
    cdef const Shared* shared = (<View>view).shared
    cdef int32_t number = slots_try_pin(slots, shared)
    if number < 0:
        return TENURE_ASK
    cdef ReaderSlot* pin = &slots.readers[number]
    cdef int64_t size = copy_value((<View>view).base, shared, pin, key, buffer, capacity)
    if not slot_is_intact(pin):
        size = TENURE_ASK
    # Unpin. release: the reads of the state happen before the writer sees the slot free.
    pin.version.store(NO_VERSION, memory_order_release)
    if size >= 0:
        record_read((<View>view).reads, 0, key)
    return size


cdef void bind_source_to_reader(ReadSource source, AttachedReader reader) noexcept:
    """Makes the C handles of `source` read through `reader`, this process's mapping of another process's store. If
    `reader` is None, they read nothing.
    """
    cdef ReadTarget target
    if reader is None or not is_from_this_process(reader):
        source.set_target(NULL, None)
    else:
        target = ReadTarget(
            &reader.words.lease, &reader.words.grant, &reader.words.applied, &reader.shared.received, member_is_alive,
            get_from_member, <void*>reader)
        source.set_target(&target, reader)


cdef void bind_source_to_store(ReadSource source, ReadTarget target, object view, ReadSource owner) except *:
    """Make `source` check the lease of `target`, and read keys from `view`.

    `target` points into a fence. If that fence belongs to another `ReadSource`, pass that one as `owner`, so that it is
    kept alive. If the fence belongs to `source`, pass None.
    """
    target.get = get_from_member
    target.view = <void*>view
    source.set_target(&target, (view, owner))


def member_source(Fence fence not None, machine):
    """Return the `ReadSource` of a member in this process. It can read keys only if `machine` is a `KeyValueMachine`."""
    cdef ReadSource source = ReadSource(fence)
    if isinstance(machine, KeyValueMachine):
        bind_source_to_store(source, source.own_target(), (<KeyValueMachine>machine).view, None)
    return source


def point_at_member(ReadSource source not None, ReadSource member not None, KeyValueMachine machine not None):
    """Redirect `source` to a member's lease and store.

    `member` is that member's `ReadSource`, and `machine` is its state machine.
    """
    bind_source_to_store(source, member.own_target(), machine.view, member)
