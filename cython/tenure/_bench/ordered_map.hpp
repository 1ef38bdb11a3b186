// The baseline for the apply benchmark: inserts the same keys and values into a std::map.
#pragma once
#include <chrono>
#include <cstdint>
#include <map>
#include <new>
#include <string>

namespace tenure {

// Returns the time to insert `count` contiguous keys, or -1 if out of memory.
inline int64_t fill_ordered_map_ns(const char* keys, size_t count, size_t key_bytes, size_t value_bytes) noexcept {
    try {
        std::map<std::string, std::string> map;
        const std::string value(value_bytes, 'v');
        const auto begin = std::chrono::steady_clock::now();
        for (size_t i = 0; i < count; i++) map.insert_or_assign(std::string(keys + i * key_bytes, key_bytes), value);
        return std::chrono::nanoseconds(std::chrono::steady_clock::now() - begin).count();
    } catch (const std::bad_alloc&) {
        return -1;
    }
}

}  // namespace tenure
