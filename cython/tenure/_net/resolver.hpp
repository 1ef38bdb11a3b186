// The resolver's memory layout; the logic is in resolver.pyx.
#pragma once
#include <pthread.h>

#include <atomic>
#include <cstdint>
#include <new>

#include "tenure/_core/queue.hpp"
#include "tenure/_core/wakeup.hpp"

namespace tenure {

struct Resolver {
    Queue asked;
    Queue answered;
    Wakeup wakeup;
    LoopWakeup loop;
    Wakeup ended;
    pthread_t thread;
    uint32_t in_flight;
    uint64_t last_number;
    std::atomic<uint32_t> stopping;
    std::atomic<uint32_t> owners;
};

inline Resolver* resolver_new() noexcept { return new (std::nothrow) Resolver{}; }
inline void resolver_delete(Resolver* resolver) noexcept { delete resolver; }

}  // namespace tenure
