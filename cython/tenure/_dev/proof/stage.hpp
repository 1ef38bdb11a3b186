// The clocks of the simulated member whose evaluator is running. One per thread, since a thread runs one world at a time.
#pragma once
#include <cstdint>

namespace tenure {

struct StageClock {
    int64_t now_ns = 0;         // for timeouts and waits
    int64_t step_ns = 0;        // how long a clock reading takes; a large value ends a pass early
};

inline thread_local StageClock stage_clock;

}  // namespace tenure
