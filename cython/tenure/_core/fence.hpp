// The fence of a lease read: once it succeeds, data read by the same thread is at or past a legal point of the group's
// history. Any thread, no lock, no call into Python. One check serves one call: never keep its answer for a later call.
//
// A `FenceHandle` ties the words of one member together, with a reference count, for callers that keep a fence
// across threads.
#pragma once
#include <atomic>
#include <cstdint>
#include <new>

#include "tenure/_core/applied_index.hpp"
#include "tenure/_core/clock.hpp"
#include "tenure/_core/lease.hpp"

namespace tenure {

// The applied index under a valid lease, or -1: the caller then confirms with a quorum. The order matters: the word,
// the clock, the comparison, and only then `applied`, so that index and lease belong to the same leadership.
inline int64_t fence(LeaseWord* lease, AppliedWord* applied) noexcept {
    const uint64_t word = lease_load(lease);         // acquire (inside): the loads below stay below
    const int64_t now_ns = clock_now_ns();
    if (__builtin_expect(!lease_covers(word, now_ns), 0)) return -1;
    return applied_load(applied);                    // acquire (inside): the reader sees what was applied
}

// What a lease or a grant allows now. A state at `applied` or later is linearizable if that is at least `received`.
// Otherwise it is so only for the keys that the entries in between leave alone. `applied` is -1 without either.
struct Cover {
    int64_t applied;
    int64_t received;
};

constexpr bool is_whole(Cover cover) noexcept { return cover.applied >= cover.received; }

// In the order of `fence`. A member that leads has no grant, and one that does not has cleared its lease.
inline Cover cover_of(const LeaseWord* lease, const LeaseWord* grant, const std::atomic<int64_t>* applied,
                      const std::atomic<int64_t>* received) noexcept {
    uint64_t word = lease_load(lease);
    const bool leads = lease_expiry_of(word) != 0;
    if (!leads) word = lease_load(grant);
    if (__builtin_expect(!lease_covers(word, clock_now_ns()), 0)) return Cover{-1, 0};
    const int64_t needed = leads ? 0 : received->load(std::memory_order_acquire);  // acquire: with what those entries touch
    return Cover{applied->load(std::memory_order_acquire), needed};                // acquire: as in `fence`
}

inline Cover cover_here(const LeaseWord* lease, const LeaseWord* grant, const AppliedWord* applied) noexcept {
    return cover_of(lease, grant, &applied->index, &applied->received);
}

struct FenceHandle {
    LeaseWord* lease;
    LeaseWord* grant;
    AppliedWord* applied;
    std::atomic<int64_t> references;
};

// Takes references of its own to the words; null without memory.
inline FenceHandle* fence_new(LeaseWord* lease, LeaseWord* grant, AppliedWord* applied) noexcept {
    auto* handle = new (std::nothrow) FenceHandle{lease, grant, applied, {1}};
    if (handle == nullptr) return nullptr;
    lease_retain(lease);
    lease_retain(grant);
    applied_retain(applied);
    return handle;
}

inline FenceHandle* fence_retain(FenceHandle* handle) noexcept {
    // relaxed: the caller already holds a reference, so nothing has to be ordered by taking another
    if (handle != nullptr) handle->references.fetch_add(1, std::memory_order_relaxed);
    return handle;
}

inline void fence_release(FenceHandle* handle) noexcept {
    // acq_rel: every use before any release happens before the memory is freed
    if (handle == nullptr || handle->references.fetch_sub(1, std::memory_order_acq_rel) != 1) return;
    lease_release(handle->lease);
    lease_release(handle->grant);
    applied_release(handle->applied);
    delete handle;
}

}  // namespace tenure
