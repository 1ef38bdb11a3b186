// The lease clock: monotonic, counting while the machine is suspended (CLOCK_BOOTTIME on Linux), in nanoseconds.
// Thread-safe. A failed clock read returns 0, and no lease is valid at 0. The wall clock has a separate function, so that the
// two clocks cannot be mixed up.
#pragma once
#include <time.h>

#include <atomic>
#include <cstdint>

namespace tenure {

#if defined(__linux__)
constexpr int LEASE_CLOCK = CLOCK_BOOTTIME;
#elif defined(__APPLE__)
constexpr int LEASE_CLOCK = CLOCK_MONOTONIC;  // Darwin's CLOCK_MONOTONIC keeps running during sleep
#else
#error "no suspend-aware monotonic clock is known for this system"
#endif

// The id of the clock that this extension module reads as its lease clock; only tests change it. A test sets an id that
// the kernel does not know, to make clock_gettime fail. Symbols are hidden, so each extension module has its own copy.
inline std::atomic<int> clock_source{LEASE_CLOCK};

inline int64_t clock_read_ns(int source) noexcept {
    timespec t;
    if (__builtin_expect(clock_gettime(static_cast<clockid_t>(source), &t) != 0, 0)) return 0;
    return static_cast<int64_t>(t.tv_sec) * 1000000000 + t.tv_nsec;
}

// Returns the lease clock in nanoseconds, or 0 if it cannot be read.
inline int64_t clock_now_ns() noexcept {
    // relaxed: the clock id guards no other data, and only tests change it
    return clock_read_ns(clock_source.load(std::memory_order_relaxed));
}

// The clock used for timeouts, futex waits and condition waits, in nanoseconds.
inline int64_t clock_monotonic_ns() noexcept { return clock_read_ns(CLOCK_MONOTONIC); }

// CLOCK_MONOTONIC as of the kernel's last tick: at most a few milliseconds old, and five times cheaper to read.
inline int64_t clock_monotonic_coarse_ns() noexcept {
#if defined(__linux__)
    return clock_read_ns(CLOCK_MONOTONIC_COARSE);
#else
    return clock_monotonic_ns();
#endif
}

// The wall clock in milliseconds since 1970; 0 when it cannot be read. Use it for timestamps and for display, never
// for a lease.
inline int64_t clock_wall_ms() noexcept {
    timespec t;
    if (clock_gettime(CLOCK_REALTIME, &t) != 0) return 0;
    return static_cast<int64_t>(t.tv_sec) * 1000 + t.tv_nsec / 1000000;
}

// The resolution of the lease clock; 0 when it is unknown.
inline int64_t clock_granularity_ns() noexcept {
    timespec t;
    // relaxed: the clock id guards no other data
    if (clock_getres(static_cast<clockid_t>(clock_source.load(std::memory_order_relaxed)), &t) != 0) return 0;
    return static_cast<int64_t>(t.tv_sec) * 1000000000 + t.tv_nsec;
}

}  // namespace tenure
