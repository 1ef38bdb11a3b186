// The *fence* is the check before a read from local memory. Once it succeeds, what the same thread reads includes every
// write that was acknowledged before the check. Any thread may call it; it takes no lock and never calls Python. One check
// serves one call: never keep its answer for a later call.
//
// A `FenceHandle` holds counted references to one member's lease, grant (a follower's lease) and applied index, for callers
// that keep a fence across threads.
#pragma once
#include <atomic>
#include <cstdint>
#include <new>

#include "tenure/_core/applied_index.hpp"
#include "tenure/_core/clock.hpp"
#include "tenure/_core/lease.hpp"

namespace tenure {

// Returns the applied index if the lease is valid. Otherwise returns -1, and the caller must confirm with a quorum. The
// order matters: load the lease word, read the clock, compare them, and only then load `applied`, so that index and lease
// belong to the same leadership.
inline int64_t fence(LeaseWord* lease, AppliedWord* applied) noexcept {
    const uint64_t word = lease_load(lease);         // acquire: the lease's expiry is loaded before the index
    const int64_t now_ns = clock_now_ns();
    if (__builtin_expect(!lease_covers(word, now_ns), 0)) return -1;
    return applied_load(applied);                    // acquire: the caller sees all writes up to this index
}

// Which local reads a lease or a grant allows now. `applied` is the applied index, or -1 if neither a lease nor a grant is
// valid. `received` is the last log index under a grant, and 0 under a lease. If `applied >= received`, any read of a state
// at `applied` or later is linearizable. Otherwise a read is linearizable only if the entries between the two indexes do
// not change its keys.
struct Cover {
    int64_t applied;
    int64_t received;
};

constexpr bool is_whole(Cover cover) noexcept { return cover.applied >= cover.received; }

// Returns which local reads the leader's `lease`, or else a follower's `grant`, allows now. As in `fence`, the order
// is: load the lease word (lease.hpp), read the clock, and only then load the indexes. Only one of `lease` and `grant`
// has to be compared with the clock: a leader has no grant, and any other member has cleared its lease.
inline Cover cover_of(const LeaseWord* lease, const LeaseWord* grant, const std::atomic<int64_t>* applied,
                      const std::atomic<int64_t>* received) noexcept {
    uint64_t word = lease_load(lease);
    const bool leads = lease_expiry_of(word) != 0;
    if (!leads) word = lease_load(grant);
    if (__builtin_expect(!lease_covers(word, clock_now_ns()), 0)) return Cover{-1, 0};
    // acquire: before the member stores `received`, it publishes which keys the entries up to that index change. This
    // load makes that record visible.
    const int64_t needed = leads ? 0 : received->load(std::memory_order_acquire);
    // acquire: pairs with the store that publishes the applied index, so the reader sees the entries' effects
    return Cover{applied->load(std::memory_order_acquire), needed};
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

// Creates a handle, which takes its own references to the three arguments. Returns null if out of memory.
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
    // acq_rel: whatever any thread did before dropping its reference happens before the memory is freed
    if (handle == nullptr || handle->references.fetch_sub(1, std::memory_order_acq_rel) != 1) return;
    lease_release(handle->lease);
    lease_release(handle->grant);
    applied_release(handle->applied);
    delete handle;
}

}  // namespace tenure
