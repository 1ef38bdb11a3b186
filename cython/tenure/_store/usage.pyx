"""How much memory a store uses, and how much it may. Any thread."""

from libc.stdint cimport uint64_t

from tenure._store.machine cimport KeyValueMachine
from tenure._store.space cimport SIZES, SLAB_BYTES
from tenure._store.store cimport Store


cdef extern from * nogil:
    const int RELAXED "__ATOMIC_RELAXED"
    uint64_t load "__atomic_load_n"(const uint64_t* word, int order) noexcept


cdef uint64_t bytes_in_use(const Store* store) noexcept nogil:
    return load(&store.space.in_use, RELAXED)       # relaxed: a statistic


def memory_of(KeyValueMachine machine not None) -> tuple[int, int, int]:
    """The bytes in use, the memory limit, and the bytes that the store's addresses can hold."""
    cdef uint64_t slabs = machine.store.space.region.slabs_count - SIZES      # each size of blocks may have begun one
    return bytes_in_use(machine.store), load(&machine.store.max_bytes, RELAXED), slabs * SLAB_BYTES    # relaxed: a statistic


def evictable_bytes_of(KeyValueMachine machine not None) -> int:
    """About how many of the bytes in use eviction could free."""
    return load(&machine.store.evictable_bytes, RELAXED)        # relaxed: a statistic
