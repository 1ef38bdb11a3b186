// Reads the lease clock's offset in this process's time namespace. Two processes on one machine see the same lease clock
// only if their offsets are equal. Thread-safe.
#pragma once
#include <cstdint>
#include <cstdio>

namespace tenure {

// Returns the offset, or 0 if the kernel has no time namespaces.
inline int64_t clock_offset_ns() noexcept {
    long long seconds = 0, nanoseconds = 0;
    if (FILE* file = std::fopen("/proc/self/timens_offsets", "re")) {
        if (std::fscanf(file, "%*s %*s %*s %*s %lld %lld", &seconds, &nanoseconds) != 2) seconds = nanoseconds = 0;
        std::fclose(file);
    }
    return seconds * 1000000000 + nanoseconds;
}

}  // namespace tenure
