// A buffer of the most recent MONITOR lines, which show the commands of this member's clients. Thread-safe.
#pragma once
#include <atomic>
#include <cstdint>
#include <cstring>
#include <deque>
#include <mutex>
#include <new>
#include <string>

#include "tenure/_core/vec.hpp"

namespace tenure {

struct Monitors {
    std::mutex lock;
    std::deque<std::string> lines;          // oldest first
    uint64_t first = 0;                     // the sequence number of the oldest line
    size_t bytes = 0;
    std::atomic<uint32_t> watching{0};      // the number of monitoring clients; nothing is recorded while it is 0
    static constexpr size_t KEPT_BYTES = 8 << 20;
};

inline Monitors* monitors_new() noexcept { return new (std::nothrow) Monitors; }
inline void monitors_free(Monitors* m) noexcept { delete m; }

inline void monitors_append(Monitors* m, const char* line, size_t size) noexcept {
    const std::lock_guard<std::mutex> held(m->lock);
    try {
        m->lines.emplace_back(line, size);
    } catch (const std::bad_alloc&) {
        return;                                             // best effort
    }
    m->bytes += size;
    while (m->bytes > Monitors::KEPT_BYTES && m->lines.size() > 1) {
        m->bytes -= m->lines.front().size();
        m->lines.pop_front();
        m->first++;
    }
}

// Adds a monitoring client. Returns the sequence number of the first line that it will see.
inline uint64_t monitors_join(Monitors* m) noexcept {
    const std::lock_guard<std::mutex> held(m->lock);
    m->watching.fetch_add(1, std::memory_order_relaxed);    // relaxed: a concurrent command may or may not be shown
    return m->first + m->lines.size();
}

inline void monitors_leave(Monitors* m) noexcept {
    const std::lock_guard<std::mutex> held(m->lock);
    if (m->watching.fetch_sub(1, std::memory_order_relaxed) != 1) return;       // relaxed: as above
    m->first += m->lines.size();
    m->lines.clear();
    m->bytes = 0;
}

// Appends the lines from `*at` on to `out`, and advances `*at`. Returns false if lines were dropped, or if out of memory.
inline bool monitors_read(Monitors* m, uint64_t* at, Vec<char>* out) noexcept {
    const std::lock_guard<std::mutex> held(m->lock);
    if (*at < m->first) return false;
    for (; *at < m->first + m->lines.size(); ++*at) {
        const std::string& line = m->lines[*at - m->first];
        if (!out->append(line.data(), line.size())) return false;
    }
    return true;
}

inline bool monitors_watched(const Monitors* m) noexcept {
    return m->watching.load(std::memory_order_relaxed) != 0;  // relaxed: a new monitor need not start at an exact command
}

}  // namespace tenure
