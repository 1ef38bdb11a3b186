// The lease word: one aligned 64-bit atomic that says until when its holder may answer reads by itself.
//
//     word = generation (24 bits, high) | expiry (40 bits, low, units of 2^20 ns, rounded down); expiry 0 = no lease
//
// Any thread may call anything here on a word that it holds a reference to. A reader needs one load. Every change is one
// compare-and-swap of the whole word (or one store of zero), so no thread can see a half-made change. Each invalidation
// starts a new *generation*, and an extension succeeds only in the generation for which its quorum was asked.
//
// A closed word is zero, and stays zero. Generation 0 is reserved for that: a new word starts at generation 1, and the
// generation after 2^24 - 1 is 1. So no separate "closed" flag is needed, which could race with a compare-and-swap: a
// thread that swaps has seen the value it replaces, and no thread replaces zero. A generation recurs after 2^24 - 1
// invalidations. A late extension would have to be delayed by exactly that many to be mistaken for a current one.
//
// The memory is reference-counted and outlives the last reader. All live words are in a registry, through which a
// forked child closes its copies before fork() returns there: the lease belongs to the member in the parent process.
// The registry belongs to the extension module in which the word was made, and a word remembers its registry, so any
// module may drop the last reference. This file never reads a clock.
#pragma once
#include <pthread.h>

#include <atomic>
#include <cstdint>
#include <new>

namespace tenure {

constexpr int LEASE_EXPIRY_BITS = 40;
constexpr int LEASE_UNIT_SHIFT = 20;
constexpr uint64_t LEASE_EXPIRY_MASK = (uint64_t{1} << LEASE_EXPIRY_BITS) - 1;
constexpr uint32_t LEASE_LAST_GENERATION = (uint32_t{1} << 24) - 1;
constexpr uint64_t LEASE_CLOSED = 0;

struct LeaseRegistry;

struct LeaseWord {
    alignas(64) std::atomic<uint64_t> word;         // a cache line of its own: readers share it, writers are rare
    alignas(64) std::atomic<int64_t> references;    // readers never touch this field or the ones below
    LeaseRegistry* registry;
    LeaseWord* previous;                            // the list is guarded by registry->lock
    LeaseWord* next;
};

// The list of lease words made by this extension module. The registry is never freed, because the fork handlers use it
// until the process exits.
struct LeaseRegistry {
    pthread_mutex_t lock;
    LeaseWord* first;
};

inline LeaseRegistry* lease_registry_instance = nullptr;

// The fork handlers. fork() runs the first before it copies the process, and one of the other two afterwards, all on the
// forking thread. The lock is held across the copy, so the child finds a consistent list and a lock that it owns.
inline void lease_before_fork() { pthread_mutex_lock(&lease_registry_instance->lock); }
inline void lease_after_fork_in_parent() { pthread_mutex_unlock(&lease_registry_instance->lock); }
inline void lease_after_fork_in_child() {
    for (LeaseWord* word = lease_registry_instance->first; word != nullptr; word = word->next)
        // relaxed: the child has one thread, and threads it starts later are ordered by their start
        word->word.store(LEASE_CLOSED, std::memory_order_relaxed);
    pthread_mutex_unlock(&lease_registry_instance->lock);
}

inline LeaseRegistry* lease_registry_make() noexcept {
    auto* registry = new (std::nothrow) LeaseRegistry{PTHREAD_MUTEX_INITIALIZER, nullptr};
    if (registry == nullptr) return nullptr;
    lease_registry_instance = registry;
    if (pthread_atfork(lease_before_fork, lease_after_fork_in_parent, lease_after_fork_in_child) != 0) return nullptr;
    return registry;
}

// Returns this module's registry. Null if it or its fork handlers could not be set up; `lease_new` then fails, too.
inline LeaseRegistry* lease_registry() noexcept {
    static LeaseRegistry* const registry = lease_registry_make();
    return registry;
}

// Allocates a word in generation 1, with no lease and one reference. Returns null if out of memory.
inline LeaseWord* lease_new() noexcept {
    LeaseRegistry* registry = lease_registry();
    if (registry == nullptr) return nullptr;
    void* memory = ::operator new(sizeof(LeaseWord), std::align_val_t{alignof(LeaseWord)}, std::nothrow);
    if (memory == nullptr) return nullptr;
    auto* lease = new (memory) LeaseWord{{uint64_t{1} << LEASE_EXPIRY_BITS}, {1}, registry, nullptr, nullptr};
    pthread_mutex_lock(&registry->lock);
    lease->next = registry->first;
    if (lease->next != nullptr) lease->next->previous = lease;
    registry->first = lease;
    pthread_mutex_unlock(&registry->lock);
    return lease;
}

inline LeaseWord* lease_retain(LeaseWord* lease) noexcept {
    // relaxed: the caller already holds a reference, so nothing has to be ordered by taking another
    if (lease != nullptr) lease->references.fetch_add(1, std::memory_order_relaxed);
    return lease;
}

inline void lease_release(LeaseWord* lease) noexcept {
    // acq_rel: whatever any thread did before dropping its reference happens before the memory is freed
    if (lease == nullptr || lease->references.fetch_sub(1, std::memory_order_acq_rel) != 1) return;
    LeaseRegistry* registry = lease->registry;
    pthread_mutex_lock(&registry->lock);
    if (lease->previous != nullptr) lease->previous->next = lease->next;
    else registry->first = lease->next;
    if (lease->next != nullptr) lease->next->previous = lease->previous;
    pthread_mutex_unlock(&registry->lock);
    lease->~LeaseWord();
    ::operator delete(static_cast<void*>(lease), std::align_val_t{alignof(LeaseWord)});
}

constexpr uint64_t lease_pack(uint32_t generation, uint64_t expiry) noexcept {
    return (static_cast<uint64_t>(generation) << LEASE_EXPIRY_BITS) | expiry;
}
constexpr uint64_t lease_expiry_of(uint64_t word) noexcept { return word & LEASE_EXPIRY_MASK; }
constexpr uint32_t lease_generation_of(uint64_t word) noexcept { return static_cast<uint32_t>(word >> LEASE_EXPIRY_BITS); }
constexpr uint32_t lease_next_generation(uint32_t generation) noexcept {
    return generation == LEASE_LAST_GENERATION ? 1 : generation + 1;
}
// Converts an instant to the word's expiry field, rounded down and clamped to 40 bits: an early expiry is safe, a late one
// is not.
constexpr uint64_t lease_expiry_units(int64_t until_ns) noexcept {
    const uint64_t units = until_ns <= 0 ? 0 : static_cast<uint64_t>(until_ns) >> LEASE_UNIT_SHIFT;
    return units > LEASE_EXPIRY_MASK ? LEASE_EXPIRY_MASK : units;
}

// Whether the lease in `word`, a value from `lease_load`, is valid at `now_ns`. False if the clock failed and gave 0.
#ifdef TENURE_WITHOUT_EXPIRY_CHECK
// UNSAFE: this variant ignores the expiry, so a lease lasts until it is withdrawn. Only one test builds it
// (tests/faults/), and that test must then detect stale reads. setup.py keeps such a build out of every package.
constexpr bool lease_covers(uint64_t word, int64_t now_ns) noexcept { return now_ns > 0 && lease_expiry_of(word) != 0; }
#else
constexpr bool lease_covers(uint64_t word, int64_t now_ns) noexcept {
    return now_ns > 0 && now_ns < static_cast<int64_t>(lease_expiry_of(word) << LEASE_UNIT_SHIFT);
}
#endif

inline uint64_t lease_load(const LeaseWord* lease) noexcept {
    // acquire: pairs with the swap in `lease_extend`. What the leader did before it extended the lease, such as applying an
    // entry of its own term, is visible after the load.
    return lease->word.load(std::memory_order_acquire);
}

inline bool lease_valid(LeaseWord* lease, int64_t now_ns) noexcept { return lease_covers(lease_load(lease), now_ns); }

// Returns the lease's generation, a counter that each invalidation advances; 0 once closed. Read it before asking the
// quorum, and pass it to `lease_extend`, which then fails if the lease was invalidated in between.
inline uint32_t lease_generation(LeaseWord* lease) noexcept { return lease_generation_of(lease_load(lease)); }

// Returns when the lease expires, on the lease clock, rounded down to a multiple of 2^20 ns; 0 = no lease.
inline int64_t lease_expiry_ns(LeaseWord* lease) noexcept {
    return static_cast<int64_t>(lease_expiry_of(lease_load(lease)) << LEASE_UNIT_SHIFT);
}

// Moves the expiry to `until_ns` (rounded down) and returns true. Changes nothing and returns false if the generation is
// not `generation`, if the word is closed, or if the current expiry is at least as late.
inline bool lease_extend(LeaseWord* lease, int64_t until_ns, uint32_t generation) noexcept {
    const uint64_t expiry = lease_expiry_units(until_ns);
    if (generation == 0) return false;  // generation 0 means closed, and a closed word is never extended
    // relaxed: only a first guess, which the compare-and-swap below verifies
    uint64_t seen = lease->word.load(std::memory_order_relaxed);
    while (lease_generation_of(seen) == generation && lease_expiry_of(seen) < expiry) {
        // release: pairs with `lease_load`, so a reader that sees the new expiry sees all that was done before the
        // extension. Relaxed on failure: the loop retries.
        if (lease->word.compare_exchange_weak(seen, lease_pack(generation, expiry), std::memory_order_release,
                                              std::memory_order_relaxed))
            return true;
    }
    return false;
}

// Withdraws the lease by starting the next generation with no expiry. A closed word stays closed.
inline void lease_invalidate(LeaseWord* lease) noexcept {
    // relaxed: only a first guess, which the compare-and-swap below verifies
    uint64_t seen = lease->word.load(std::memory_order_relaxed);
    while (seen != LEASE_CLOSED) {
        // acq_rel: pairs with `lease_load`, so a reader of the new generation sees all writes before this swap. The
        // member's role change and replies come later, by release stores, and so cannot become visible before the lease is
        // withdrawn. Relaxed on failure: the loop retries.
        if (lease->word.compare_exchange_weak(seen, lease_pack(lease_next_generation(lease_generation_of(seen)), 0),
                                              std::memory_order_acq_rel, std::memory_order_relaxed))
            return;
    }
}

inline void lease_close(LeaseWord* lease) noexcept {
    // acq_rel: the member's later role change and replies cannot become visible before this exchange ends the lease. No
    // thread ever replaces LEASE_CLOSED.
    lease->word.exchange(LEASE_CLOSED, std::memory_order_acq_rel);
}

}  // namespace tenure
