"""Reports a store's memory use and memory limit. Thread-safe."""

from libc.stdint cimport int32_t, uint64_t

from tenure._store.state.compiled cimport (
    SETTING_LIMIT, EvictionConfig, MemorySettings, Store, effective_eviction, effective_memory_limit, evictable_bytes,
    hard_memory_limit, load_memory_settings,
)
from tenure._store.state.state_size cimport state_bytes
from tenure._store.tree.compiled cimport Root, versions_pin, versions_unpin
from tenure._store.views.compiled cimport View, is_from_this_process


cdef extern from * nogil:
    const int RELAXED "__ATOMIC_RELAXED"
    uint64_t load "__atomic_load_n"(const uint64_t* word, int order) noexcept


cdef uint64_t bytes_in_use(const Store* store) noexcept nogil:
    return load(&store.space.used_bytes, RELAXED)   # relaxed: a statistic


cdef struct CommittedMemory:
    uint64_t limit
    uint64_t bytes
    uint64_t evictable_bytes
    bint eviction_enabled


cdef CommittedMemory read_committed_memory(KeyValueMachine machine):
    """Read the memory settings and sizes from the newest committed state.

    Settings and sizes come from the same state, so they are consistent even before the member's loop thread has put
    that state's settings into force.
    """
    cdef Store* s = machine.store
    cdef MemorySettings settings
    cdef int32_t slot
    if not is_from_this_process(<View>machine.view):  # a forked child must not touch the store's memory
        return CommittedMemory(s.max_bytes, 0, 0, False)
    cdef const Root* root = versions_pin(s.versions, &slot)
    load_memory_settings(s.versions.base, root, &s.startup_settings, &settings)
    cdef EvictionConfig eviction = effective_eviction(&settings)
    cdef CommittedMemory found = CommittedMemory(
        settings.values[<int>SETTING_LIMIT], state_bytes(root), evictable_bytes(s.versions.base, root, eviction),
        eviction.databases != 0)
    versions_unpin(s.versions, slot)
    return found


def memory_of(KeyValueMachine machine not None) -> tuple[int, int, int]:
    """Return the bytes in use, the memory limit, and the bytes that fit into the store's reserved address range."""
    cdef uint64_t limit = read_committed_memory(machine).limit, addresses = machine.store.space.address_space_bytes
    cdef uint64_t unusable = load(&machine.store.space.unusable_bytes, RELAXED)  # relaxed: a statistic
    cdef uint64_t reachable = effective_memory_limit(min(limit, addresses), addresses, unusable)
    return bytes_in_use(machine.store), limit, reachable if reachable < limit else addresses - unusable


def evictable_bytes_of(KeyValueMachine machine not None) -> int:
    """Estimate how many bytes eviction could free in the committed state."""
    return read_committed_memory(machine).evictable_bytes


def lasting_bytes_of(KeyValueMachine machine not None) -> int:
    """Return the memory use that decides whether writes are refused.

    For a store that evicts, the result excludes the evictable keys, and the older states that snapshots keep. But once the
    memory in use exceeds `hard_memory_limit`, all of that memory counts. Clients' pins never count.
    """
    cdef CommittedMemory state = read_committed_memory(machine)
    cdef uint64_t used = bytes_in_use(machine.store)
    cdef uint64_t former = max(load(&machine.store.bytes_when_limited, RELAXED), state.bytes)  # relaxed: a statistic
    cdef bint has_pins = load(&machine.store.pins.may_retain, RELAXED)      # relaxed: a statistic
    if not (state.eviction_enabled or has_pins) or used > hard_memory_limit(state.limit, former):
        return used
    return min(state.bytes - state.evictable_bytes, used)


def evicted_keys_of(KeyValueMachine machine not None) -> int:
    """How many keys this member has evicted as the leader."""
    return load(&machine.store.evicted_keys, RELAXED)       # relaxed: a statistic


def pins_of(KeyValueMachine machine not None) -> tuple[int, int]:
    """Return how many states are pinned for clients, and how many pins have been dropped before their time."""
    return load(&machine.store.pins.count, RELAXED), load(&machine.store.pins.dropped, RELAXED)     # relaxed: statistics
