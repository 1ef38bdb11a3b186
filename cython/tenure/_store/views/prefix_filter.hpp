// The key prefixes that one process watches, as a counting Bloom filter, and the futex on which it waits for changes.
// The thread that applies log entries tests each changed key, and wakes the process only after a match. A key may match by
// chance, but a key with a watched prefix always matches. All zeros is an empty filter. A filter has no pointer, so two
// processes can share it.
//
// Every access is seq_cst. A watcher adds a prefix and then reads the journal; the applying thread announces a version and then
// reads the filter. So either the watcher sees the version, or the applying thread sees the prefix. Likewise, either
// `filter_wake` sees the sleeper in `sleepers`, or `filter_sleep` sees the new `round`.
#pragma once
#include <algorithm>
#include <atomic>
#include <cstdint>

#include "tenure/_core/posix.hpp"

namespace tenure {

constexpr uint32_t FILTER_PREFIX_BYTES = 63;    // a longer prefix is truncated to this length
// How many counters each prefix increments. With 5,000 watched prefixes of one length, one key in a hundred is a false
// positive.
constexpr int FILTER_HASHES = 3;
constexpr uint64_t FILTER_SEED = 0xcbf29ce484222325;

struct PrefixFilter {
    std::atomic<uint32_t> round;                // the futex that watchers sleep on; incremented after a key matches
    std::atomic<uint32_t> sleepers;
    std::atomic<uint64_t> prefixes;             // the number of prefixes in the filter
    std::atomic<uint64_t> lengths;              // bit n: a prefix of n bytes was added at some time
    std::atomic<uint8_t> counters[1 << 16];     // the Bloom filter's counters; one that reaches its maximum stays there
};

// One step of FNV-1a. Hashing a key byte by byte also yields the hash of each of its prefixes.
inline uint64_t filter_hash(uint64_t hash, char byte) noexcept { return (hash ^ static_cast<uint8_t>(byte)) * 0x100000001b3; }

inline uint16_t filter_index(uint64_t hash, int which) noexcept {
    return static_cast<uint16_t>((hash ^ hash >> 32) * 0x9e3779b97f4a7c15 >> (48 - 16 * which));
}

// `step` is 1 to add a prefix, and -1 to remove one that was added.
inline void filter_update(PrefixFilter* f, const char* prefix, uint32_t size, int step) noexcept {
    uint64_t hash = FILTER_SEED;
    size = std::min(size, FILTER_PREFIX_BYTES);
    for (uint32_t i = 0; i < size; ++i) hash = filter_hash(hash, prefix[i]);
    for (int which = 0; which < FILTER_HASHES; ++which) {
        std::atomic<uint8_t>& counter = f->counters[filter_index(hash, which)];
        uint8_t seen = counter.load();
        while (seen != UINT8_MAX && !counter.compare_exchange_weak(seen, static_cast<uint8_t>(seen + step))) {}
    }
    f->lengths.fetch_or(uint64_t{1} << size);
    f->prefixes.fetch_add(static_cast<uint64_t>(step));
}

inline bool filter_is_empty(const PrefixFilter* f) noexcept { return f->prefixes.load() == 0; }

inline bool filter_matches(const PrefixFilter* f, const char* key, uint32_t size) noexcept {
    uint64_t hash = FILTER_SEED, lengths = f->lengths.load();
    for (uint32_t length = 0;; hash = filter_hash(hash, key[length++])) {
        if (lengths & 1) {
            int which = 0;
            while (which < FILTER_HASHES && f->counters[filter_index(hash, which)].load() != 0) ++which;
            if (which == FILTER_HASHES) return true;
        }
        lengths >>= 1;
        if (lengths == 0 || length == size) return false;
    }
}

// `filter_wake` and `filter_sleep` work across processes, so they omit the FUTEX_PRIVATE_FLAG that `_core/posix.hpp` uses.
inline void filter_wake(PrefixFilter* f) noexcept {
    f->round.fetch_add(1);
    if (f->sleepers.load() != 0) syscall(SYS_futex, &f->round, FUTEX_WAKE, INT_MAX, nullptr, nullptr, 0);
}

// Sleeps while `f->round` equals `round`, at most until `deadline_ns` of CLOCK_MONOTONIC. It may return early.
inline void filter_sleep(PrefixFilter* f, uint32_t round, int64_t deadline_ns) noexcept {
    const timespec until{static_cast<time_t>(deadline_ns / 1000000000), static_cast<long>(deadline_ns % 1000000000)};
    f->sleepers.fetch_add(1);
    if (f->round.load() == round)
        syscall(SYS_futex, &f->round, FUTEX_WAIT_BITSET, round, &until, nullptr, FUTEX_BITSET_MATCH_ANY);
    f->sleepers.fetch_sub(1);
}

}  // namespace tenure
