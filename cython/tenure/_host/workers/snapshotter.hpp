// The snapshot thread's struct; the logic is in snapshotter.pyx.
#pragma once
#include <new>

#include "tenure/_host/workers/worker.hpp"

namespace tenure {

struct Snapshotter : Worker {
    const void* directory;
};

inline Snapshotter* snapshotter_new() noexcept { return new (std::nothrow) Snapshotter{}; }
inline void snapshotter_free(Snapshotter* snapshotter) noexcept { delete snapshotter; }

}  // namespace tenure
