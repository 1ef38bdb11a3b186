// The parts of the Redis front end that threads share, and their allocation. The other structs are in types.pxd.
#pragma once
#include <pthread.h>

#include <algorithm>
#include <atomic>
#include <cstdint>
#include <cstring>
#include <mutex>
#include <new>

#include "tenure/_core/blob.hpp"
#include "tenure/_core/queue.hpp"
#include "tenure/_core/wakeup.hpp"

namespace tenure {

struct Subscribers;
struct Directory;
struct Listeners;
struct Monitors;
struct SlowCommands;
struct Statistics;

constexpr size_t DIAGNOSIS_BYTES = 1024;

// State that a client on any thread can set for all threads.
struct FrontShared {
    std::atomic<int64_t> paused_until_ns{0};        // CLOCK_MONOTONIC; see pauses.pxd
    std::atomic<bool> pauses_reads{false};
    std::atomic<bool> knows_leader{false};          // the loop sets it; see tagged.pxd
    std::atomic<bool> is_stopping{false};           // the loop sets it when the member begins to stop
    std::atomic<bool> has_failed{false};            // the loop sets it when the member has stopped by itself
    // With several groups; see redirection.pxd. The loop sets the first two, and the last changes with the map.
    std::atomic<uint32_t> leader_contact{0};        // a Standing
    std::atomic<uint64_t> identity{0};              // the random id of this member's cluster; 0 until it has joined one
    std::atomic<bool> is_replaced{false};
    // The last sample that INFO took for `instantaneous_ops_per_sec`.
    std::atomic<int64_t> sampled_ns{0}, sampled_commands{0}, commands_per_s{0};

    // Why this member knows no leader, for INFO. The engine sets it; long text is truncated.
    void set_obstacle(const char* text, size_t size) noexcept {
        const std::lock_guard<std::mutex> held(diagnosis_lock);
        size = std::min(size, sizeof(obstacle) - 1);
        std::memcpy(obstacle, text, size);
        obstacle[size] = 0;
    }
    void copy_diagnosis(char* out) noexcept {       // `out` must hold DIAGNOSIS_BYTES
        const std::lock_guard<std::mutex> held(diagnosis_lock);
        std::memcpy(out, obstacle, sizeof(obstacle));
    }

    // The member's password, as the hexadecimal digits of its SHA-256 hash. The engine replaces it when its file changes.
    void set_password_hash(const char* hash) noexcept {
        const std::lock_guard<std::mutex> held(password_lock);
        std::memcpy(password_hash, hash, sizeof(password_hash));
    }
    bool has_password_hash(const char* hash) noexcept {     // takes constant time
        const std::lock_guard<std::mutex> held(password_lock);
        unsigned difference = 0;
        for (size_t i = 0; i < sizeof(password_hash); i++) difference |= static_cast<unsigned>(password_hash[i] ^ hash[i]);
        return difference == 0;
    }

    // The map of all groups (cluster.pxd). `set_map` takes ownership of one reference, and `retain_map` returns one.
    void set_map(Blob* newer) noexcept {
        {
            const std::lock_guard<std::mutex> held(map_lock);
            std::swap(map, newer);
        }
        blob_release(newer);
    }
    Blob* retain_map() noexcept {
        const std::lock_guard<std::mutex> held(map_lock);
        return blob_retain(map);
    }
    ~FrontShared() { blob_release(map); }

private:
    std::mutex password_lock;
    char password_hash[64] = {};
    std::mutex map_lock;
    Blob* map = nullptr;
    std::mutex diagnosis_lock;
    char obstacle[DIAGNOSIS_BYTES] = {};
};

inline FrontShared* front_shared_new() noexcept { return new (std::nothrow) FrontShared; }
inline void front_shared_free(FrontShared* shared) noexcept { delete shared; }

// The names of a client side's counters; `types.pxd` says what they mean. CONFIG RESETSTAT resets the first list.
#define TENURE_RESET_COUNTS(each)                                                                                          \
    each(accepted) each(refused) each(commands) each(lease_hits) each(lease_misses) each(read_index_reads)                 \
        each(ended_keys) each(writes) each(forwarded) each(unknown_outcomes) each(protocol_errors) each(overfull)          \
            each(keys_found) each(keys_absent) each(expired_keys) each(evicted_keys) each(error_replies)                   \
                each(input_bytes) each(output_bytes) each(expired_fields)
#define TENURE_COUNTS(each) TENURE_RESET_COUNTS(each) each(clients) each(passes) each(busy_ns)

template <class Number>
struct FrontNumbers {
#define TENURE_MEMBER(name) Number name;
    TENURE_COUNTS(TENURE_MEMBER)
#undef TENURE_MEMBER
};

// Written by the side's thread (`clients` and `accepted` also by the loop), read by any thread.
struct alignas(64) FrontGauges : FrontNumbers<std::atomic<uint64_t>> {
    std::atomic<uint64_t> blocked;
};

// The same counters as plain numbers, for one side or summed over sides.
using FrontCounts = FrontNumbers<uint64_t>;

struct FrontCount {
    const char* name;
    uint64_t FrontCounts::*value;
};
#define TENURE_ROW(name) {#name, &FrontCounts::name},
constexpr FrontCount FRONT_COUNT_ROWS[] = {TENURE_COUNTS(TENURE_ROW)};
#undef TENURE_ROW
constexpr std::size_t FRONT_COUNTS = sizeof(FRONT_COUNT_ROWS) / sizeof(FRONT_COUNT_ROWS[0]);

inline const char* front_count_name(std::size_t i) noexcept { return FRONT_COUNT_ROWS[i].name; }
inline uint64_t front_count(const FrontCounts* counts, std::size_t i) noexcept { return counts->*FRONT_COUNT_ROWS[i].value; }

inline FrontGauges* front_gauges_new() noexcept { return new (std::nothrow) FrontGauges{}; }
inline void front_gauges_free(FrontGauges* gauges) noexcept { delete gauges; }

inline void front_counts_add(FrontCounts* to, const FrontGauges* of) noexcept {
    // relaxed: statistics
#define TENURE_ADD(name) to->name += of->name.load(std::memory_order_relaxed);
    TENURE_COUNTS(TENURE_ADD)
#undef TENURE_ADD
}

// CONFIG RESETSTAT records the current counts as a baseline. The counters themselves never decrease, because monitoring
// systems use their differences.
inline void front_counts_set_baseline(FrontGauges* to, const FrontCounts* of) noexcept {
#define TENURE_NOTE(name) to->name.store(of->name, std::memory_order_relaxed);
    TENURE_RESET_COUNTS(TENURE_NOTE)
#undef TENURE_NOTE
}

inline void front_counts_since(FrontCounts* counts, const FrontGauges* baseline) noexcept {
    // never below zero: another thread may have recorded a newer baseline since `counts` was summed
#define TENURE_SINCE(name)                                                    \
    {                                                                         \
        const uint64_t before = baseline->name.load(std::memory_order_relaxed);  \
        counts->name = counts->name > before ? counts->name - before : 0;     \
    }
    TENURE_RESET_COUNTS(TENURE_SINCE)
#undef TENURE_SINCE
}
#undef TENURE_COUNTS
#undef TENURE_RESET_COUNTS

// The queues and flags between the loop and one I/O thread.
struct SideThread {
    Queue new_clients;                  // Client*: the loop pushes, the thread pops
    Queue messages;                     // Blob*, one reference: messages for its clients; the loop pushes, the thread pops
    Queue answers;                      // Op*, each the first of a chain: the loop pushes, the thread pops
    LoopWakeup wakeup;                  // wakes the thread
    pthread_t thread;
    bool started;                       // accessed only by the thread that starts and joins this one
    std::atomic<uint32_t> stopping;     // set by the loop: the thread must begin no more commands
    std::atomic<uint32_t> quiet;        // set by the thread after it saw `stopping`: it pushes no more to the inbox
    std::atomic<bool> is_drained;       // set by the thread during a graceful stop: the loop need not wait for its clients
    std::atomic<Blob*> addresses;  // the newest table of addresses with one reference, until the thread takes it; or null
};

inline SideThread* side_thread_new() noexcept { return new (std::nothrow) SideThread{}; }
inline void side_thread_free(SideThread* thread) noexcept { delete thread; }

// Chains of ops (Op*) that the I/O threads pass to the loop.
struct FrontInbox {
    Queue queue;
};

inline FrontInbox* front_inbox_new() noexcept { return new (std::nothrow) FrontInbox{}; }
inline void front_inbox_free(FrontInbox* inbox) noexcept { delete inbox; }

// Releases one reference, and returns whether it was the last. An op has two references while the loop waits for its
// completion and the client side already has its answer. `references` is set before the op is handed over. It is a plain
// field of a plain struct, so it is accessed with atomic builtins.
inline bool op_last_reference(uint32_t* references) noexcept {
    // acq_rel: every use by the first owner happens before the last owner frees the memory
    return __atomic_sub_fetch(references, 1, __ATOMIC_ACQ_REL) == 0;
}

// A client's thread reports that an op at the loop is abandoned. The counts are plain fields, as above.
inline void note_abandoned(uint32_t* count) noexcept {
    // release: a thread that sees the front end's new count also sees the count of the abandoned op
    __atomic_add_fetch(count, 1, __ATOMIC_RELEASE);
}

inline uint32_t count_abandoned(const uint32_t* count) noexcept {
    // acquire: see note_abandoned
    return __atomic_load_n(count, __ATOMIC_ACQUIRE);
}

}  // namespace tenure
