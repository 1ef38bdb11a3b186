// Counts the reads that a lease or a grant has covered (hits), and those that had to ask a quorum (misses). Thread-safe.
// Zeroed memory is a valid state.
//
// An atomic increment would add a tenth to the cost of a read, so a hit is counted by a load and a store. Under the GIL
// that is exact. Without the GIL, each thread counts in one of several cache lines (stripes), and two threads that share a
// stripe may lose a count.
#pragma once
#include <Python.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <cstdint>

namespace tenure {

#ifdef Py_GIL_DISABLED
constexpr unsigned HIT_STRIPES = 32;
inline unsigned thread_id() noexcept {
    thread_local unsigned id = 0;
    if (__builtin_expect(id == 0, 0)) id = unsigned(syscall(SYS_gettid));
    return id;
}
// Chooses the hit counter (stripe) of this thread. The threads of a pool mostly have consecutive ids, and so get
// different counters.
inline unsigned hit_stripe() noexcept { return thread_id() % HIT_STRIPES; }
#else
constexpr unsigned HIT_STRIPES = 1;
inline unsigned hit_stripe() noexcept { return 0; }
#endif

struct ReadCounts {
    struct {
        uint64_t padding[7];    // prevents false sharing between `count` and the memory before this stripe
        uint64_t count;
    } hits[HIT_STRIPES];
    uint64_t misses;
};

// All accesses below are relaxed: the counts are statistics, and guard no other data.
inline void count_hit(ReadCounts* counts) noexcept {
    uint64_t* count = &counts->hits[hit_stripe()].count;
    __atomic_store_n(count, __atomic_load_n(count, __ATOMIC_RELAXED) + 1, __ATOMIC_RELAXED);
}

inline void count_miss(ReadCounts* counts) noexcept { __atomic_fetch_add(&counts->misses, 1, __ATOMIC_RELAXED); }

inline uint64_t hits_of(const ReadCounts* counts) noexcept {
    uint64_t sum = 0;
    for (const auto& stripe : counts->hits) sum += __atomic_load_n(&stripe.count, __ATOMIC_RELAXED);
    return sum;
}

inline uint64_t misses_of(const ReadCounts* counts) noexcept { return __atomic_load_n(&counts->misses, __ATOMIC_RELAXED); }

}  // namespace tenure
