// The most recent slow commands, for SLOWLOG. Thread-safe. Only slow commands take the lock, and briefly.
#pragma once
#include <cstdint>
#include <cstring>
#include <deque>
#include <mutex>
#include <new>
#include <string>

#include "tenure/_core/vec.hpp"

namespace tenure {

struct SlowCommands {
    std::mutex lock;
    std::deque<std::pair<uint64_t, std::string>> entries;   // the id and the rest of each entry's reply; newest first
    uint64_t last = 0;
    static constexpr size_t KEPT = 128;
};

inline SlowCommands* slow_commands_new() noexcept { return new (std::nothrow) SlowCommands; }
inline void slow_commands_free(SlowCommands* s) noexcept { delete s; }

inline void slow_commands_add(SlowCommands* s, const char* entry, size_t size) noexcept {
    const std::lock_guard<std::mutex> held(s->lock);
    try {
        s->entries.emplace_front(s->last, std::string(entry, size));
        s->last++;
        if (s->entries.size() > SlowCommands::KEPT) s->entries.pop_back();
    } catch (const std::bad_alloc&) {
        return;                                             // best effort
    }
}

inline size_t slow_commands_count(SlowCommands* s) noexcept {
    const std::lock_guard<std::mutex> held(s->lock);
    return s->entries.size();
}

inline void slow_commands_clear(SlowCommands* s) noexcept {
    const std::lock_guard<std::mutex> held(s->lock);
    s->entries.clear();
}

// Appends a reply with up to `most` entries, newest first. False if out of memory.
inline bool slow_commands_reply(SlowCommands* s, size_t most, Vec<char>* out) noexcept {
    const std::lock_guard<std::mutex> held(s->lock);
    const auto put = [&](const std::string& text) { return out->append(text.data(), text.size()); };
    try {
        const size_t count = most < s->entries.size() ? most : s->entries.size();
        if (!put("*" + std::to_string(count) + "\r\n")) return false;
        for (size_t i = 0; i < count; i++)
            if (!put("*6\r\n:" + std::to_string(s->entries[i].first) + "\r\n" + s->entries[i].second)) return false;
        return true;
    } catch (const std::bad_alloc&) {
        return false;
    }
}

}  // namespace tenure
