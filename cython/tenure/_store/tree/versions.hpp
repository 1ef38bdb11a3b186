// The atomic words that a store's writer and its readers share; `versions.pxd` explains them. `Shared` is in the space,
// and has no pointer, lock or process-specific value. `Gate` belongs to this process.
#pragma once
#include <sched.h>

#include <atomic>
#include <cstdint>
#include <pthread.h>
#include <new>

namespace tenure {

constexpr int READERS = 128;
constexpr uint32_t TOUCHED_SLOTS = 1024;
constexpr uint64_t NO_VERSION = ~uint64_t{0};
constexpr uint64_t REVOKED = NO_VERSION - 1;  // in the slot of an attached process: still taken, but it protects nothing

struct alignas(64) ReaderSlot {
    std::atomic<uint64_t> version{NO_VERSION};  // no older state is being read; NO_VERSION: the slot is free
};

// The pins of one process.
struct Slots {
    std::atomic<uint32_t> used{0};  // slots from here on were never taken
    ReaderSlot readers[READERS];
};

struct alignas(64) Shared {
    std::atomic<uint32_t> published{0};  // offset of the newest Root that readers may see
    std::atomic<uint64_t> newest{0};     // its version
    std::atomic<int64_t> ahead_ns{0};    // the group's time minus the lease clock
    std::atomic<int64_t> fresh_ns{0};    // the published state was complete at this reading of the lease clock; 0 = unknown
    std::atomic<double> slowest_rate{0};  // of the lease clock, as a share of real time
    Slots slots;                         // of the member's own process
    // For reads under a grant; see `received.pxd`.
    alignas(64) std::atomic<int64_t> received{0};    // the last index of the log
    std::atomic<int64_t> barrier{0};                 // the last entry that may change any key
    std::atomic<int64_t> received_time_ms{0};        // the latest time in the log
    alignas(64) std::atomic<int64_t> touched[TOUCHED_SLOTS]{};  // by the hash of a key: the last entry that names one
};

// Whether the writer has kept everything that was read under this pin so far. The fence keeps those reads before the load.
inline bool slot_is_intact(const ReaderSlot* slot) noexcept {
    std::atomic_thread_fence(std::memory_order_acquire);
    return slot->version.load(std::memory_order_seq_cst) != REVOKED;
}

inline Shared* shared_begin(void* at) noexcept { return new (at) Shared(); }

struct Gate {
    pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;  // held for a few instructions, to begin or end a long hold
    // Counts holds that began, and ended ones that the writer knows; changed under the mutex.
    std::atomic<uint32_t> changes{0};
};

inline Gate* gate_new() noexcept { return new (std::nothrow) Gate(); }
inline void gate_free(Gate* gate) noexcept { delete gate; }
inline void gate_enter(Gate* gate) noexcept { pthread_mutex_lock(&gate->mutex); }
inline void gate_leave(Gate* gate) noexcept { pthread_mutex_unlock(&gate->mutex); }
// release: seen by a writer that finds the slot free which the reader gives up after this.
inline void gate_changed(Gate* gate) noexcept { gate->changes.fetch_add(1, std::memory_order_release); }

// Where a thread starts searching for a free slot: usually the one that it had last.
inline uint32_t reader_hint() noexcept {
    static std::atomic<uint32_t> threads{0};
    // relaxed: any number will do
    thread_local const uint32_t mine = threads.fetch_add(1, std::memory_order_relaxed) % READERS;
    return mine;
}

inline void let_others_run() noexcept { sched_yield(); }

inline void fence_all() noexcept { std::atomic_thread_fence(std::memory_order_seq_cst); }

}  // namespace tenure
