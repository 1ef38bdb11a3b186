// The memory layout of a worker thread; worker.pxd describes it.
#pragma once
#include <pthread.h>

#include <atomic>
#include <cstdint>

#include "tenure/_core/queue.hpp"
#include "tenure/_core/wakeup.hpp"

namespace tenure {

struct Worker {
    Queue todo;
    Queue done;
    Wakeup wakeup;
    LoopWakeup* loop;
    pthread_t thread;
    size_t in_flight;
    std::atomic<uint32_t> stopping;
    std::atomic<uint32_t> awaits_descriptor;
};

}  // namespace tenure
