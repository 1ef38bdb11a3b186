// The layouts of the two wakeups of `wakeup.pyx`. Each is embedded in an owner that is allocated with `new`.
// `loop_wakeup_open` opens the descriptor of a LoopWakeup; closing a LoopWakeup that was never opened is harmless.
#pragma once
#include <atomic>
#include <cstdint>

namespace tenure {

struct Wakeup {
    alignas(64) std::atomic<uint32_t> state;   // 0 = idle, 1 = notified, 2 = the waiter is asleep
};

struct LoopWakeup {
    // 1 = the loop sleeps or is about to, so a notifier must write to the eventfd
    alignas(64) std::atomic<uint32_t> armed;
    int descriptor = -1;                       // set once by loop_wakeup_open
};

}  // namespace tenure
