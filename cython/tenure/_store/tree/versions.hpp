// The atomic words that a store's writer and its readers share; `versions.pxd` explains them. `Shared` is in the space
// (the store's memory region), which other processes may map. So `Shared` has no pointer, lock or process-specific value.
// `HoldsLock` belongs to this process.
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
// The writer stores this value in the slot of a reader in another process, to cancel that reader's pin. The slot is
// still taken, but protects nothing.
constexpr uint64_t REVOKED = NO_VERSION - 1;

struct alignas(64) ReaderSlot {
    // The pinned version: the slot's reader uses this version or a later one. NO_VERSION: the slot is free.
    std::atomic<uint64_t> version{NO_VERSION};
};

// The slots in which the reader threads of one process pin the versions that they read.
struct Slots {
    std::atomic<uint32_t> used{0};  // slots from this index on were never taken
    std::atomic<bool> has_max_age_reader{false};  // set by the first read with `max_age`, and never cleared
    ReaderSlot readers[READERS];
};

struct alignas(64) Shared {
    std::atomic<uint32_t> published{0};  // offset of the newest Root that readers may see
    std::atomic<uint64_t> newest{0};     // the version of the Root at `published`
    // Add this to the lease clock (this machine's monotonic clock) to get the group's time.
    std::atomic<int64_t> ahead_ns{0};
    // The published state has everything that was committed before the lease clock showed this time; 0 = unknown.
    std::atomic<int64_t> fresh_ns{0};
    std::atomic<double> slowest_rate{0};  // the lease clock's slowest rate, as a fraction of real time
    // The member has answered a client from a state that is newer than the published one; see `views/age.pxd`.
    std::atomic<bool> is_behind_answers{false};
    Slots slots;                         // the pins of the member's own process
    // The fields below record which keys this member's received log entries may change. Reads under a grant (a
    // follower's read lease) consult them; see `views/received.pxd`.
    alignas(64) std::atomic<int64_t> received{0};    // the last index of the log
    std::atomic<int64_t> barrier{0};                 // the index of the last entry that must be assumed to change every key
    std::atomic<int64_t> received_time_ms{0};        // the latest reading of the group's clock in any received entry
    // A table indexed by key hash. Each slot has the index of the last received entry that names a key with that hash.
    alignas(64) std::atomic<int64_t> touched[TOUCHED_SLOTS]{};
};

// Whether the pin has not been revoked, so that everything read under it so far is valid. The fence orders those reads
// before the load.
inline bool slot_is_intact(const ReaderSlot* slot) noexcept {
    std::atomic_thread_fence(std::memory_order_acquire);
    return slot->version.load(std::memory_order_seq_cst) != REVOKED;
}

inline Shared* shared_begin(void* at) noexcept { return new (at) Shared(); }

struct HoldsLock {
    pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;  // held briefly, to change or read the list of holds
    // Tells the writer that its copy of the list of holds is stale. Incremented under the mutex when a hold begins, and
    // at the end of a hold that the writer has already seen.
    std::atomic<uint32_t> changes{0};
};

inline HoldsLock* holds_lock_new() noexcept { return new (std::nothrow) HoldsLock(); }
inline void holds_lock_free(HoldsLock* holds_lock) noexcept { delete holds_lock; }
inline void lock_holds(HoldsLock* holds_lock) noexcept { pthread_mutex_lock(&holds_lock->mutex); }
inline void unlock_holds(HoldsLock* holds_lock) noexcept { pthread_mutex_unlock(&holds_lock->mutex); }
// release: pairs with the load in `refresh_holds`. A reader calls this before it unpins, so a writer that finds the reader's
// slot free also sees the new hold.
inline void note_holds_changed(HoldsLock* holds_lock) noexcept { holds_lock->changes.fetch_add(1, std::memory_order_release); }

// Where a thread starts searching for a free slot: the same index each time, so that threads rarely compete for a slot.
inline uint32_t reader_hint() noexcept {
    static std::atomic<uint32_t> threads{0};
    // relaxed: the counter only spreads threads over the slots, and any starting slot is correct
    thread_local const uint32_t mine = threads.fetch_add(1, std::memory_order_relaxed) % READERS;
    return mine;
}

inline void yield_cpu() noexcept { sched_yield(); }

inline void full_memory_fence() noexcept { std::atomic_thread_fence(std::memory_order_seq_cst); }

}  // namespace tenure
