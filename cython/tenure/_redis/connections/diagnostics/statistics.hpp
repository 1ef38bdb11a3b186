// INFO's counters per command and per kind of error, for the clients of one thread. Only that thread counts, and it
// takes the lock only for an error. Any thread may read.
#pragma once
#include <atomic>
#include <cstdint>
#include <map>
#include <mutex>
#include <new>
#include <string>
#include <vector>

namespace tenure {

// Increments a single-writer counter, as cheaply as a plain addition.
inline void counter_add(std::atomic<uint64_t>* counter, uint64_t by) noexcept {
    // relaxed: statistics
    counter->store(counter->load(std::memory_order_relaxed) + by, std::memory_order_relaxed);
}

enum CommandCount { COUNT_CALLS, COUNT_NS, COUNT_REJECTED, COUNT_FAILED, COMMAND_COUNTS };
constexpr std::size_t MAX_ERROR_NAMES = 128;  // bounded because scripts can return arbitrary error names
constexpr std::size_t MAX_ERROR_NAME_BYTES = 32;

struct Statistics {
    explicit Statistics(std::size_t commands) : counts(commands * COMMAND_COUNTS), at_reset(counts.size()) {}
    std::vector<std::atomic<uint64_t>> counts;
    std::mutex lock;  // guards the two fields below
    std::vector<uint64_t> at_reset;
    std::map<std::string, uint64_t> errors;
};

inline Statistics* statistics_new(std::size_t commands) noexcept {
    try {
        return new Statistics(commands);
    } catch (const std::bad_alloc&) {
        return nullptr;
    }
}

inline void statistics_free(Statistics* s) noexcept { delete s; }

inline void statistics_add(Statistics* s, std::size_t command, CommandCount what, uint64_t by) noexcept {
    counter_add(&s->counts[command * COMMAND_COUNTS + what], by);
}

// Adds a command's counts since the last reset to `sums`.
inline void statistics_sum(Statistics* s, std::size_t command, uint64_t* sums) noexcept {
    const std::lock_guard<std::mutex> held(s->lock);
    for (std::size_t i = 0, at = command * COMMAND_COUNTS; i < COMMAND_COUNTS; i++, at++)
        sums[i] += s->counts[at].load(std::memory_order_relaxed) - s->at_reset[at];  // relaxed: statistics
}

inline void statistics_reset(Statistics* s) noexcept {
    const std::lock_guard<std::mutex> held(s->lock);
    for (std::size_t i = 0; i < s->counts.size(); i++)
        s->at_reset[i] = s->counts[i].load(std::memory_order_relaxed);  // relaxed: statistics
    s->errors.clear();
}

// Counts an error reply. `text` ends with a line break. Its first word is the error's name, in which characters that
// would break a line of INFO become underscores.
inline void statistics_error(Statistics* s, const char* text) noexcept {
    try {
        std::string name;
        for (; *text != ' ' && *text != '\r' && name.size() < MAX_ERROR_NAME_BYTES; text++)
            name += *text < '!' || *text > '~' || *text == ':' || *text == '#' ? '_' : *text;
        if (*text != ' ') name = "ERR";
        const std::lock_guard<std::mutex> held(s->lock);
        if (s->errors.size() < MAX_ERROR_NAMES || s->errors.count(name)) s->errors[name]++;
    } catch (const std::bad_alloc&) {
        return;
    }
}

// Adds the errors of `s` to those of `sum`, which must be private to the calling thread. False if out of memory.
inline bool statistics_sum_errors(Statistics* s, Statistics* sum) noexcept {
    try {
        const std::lock_guard<std::mutex> held(s->lock);
        for (const auto& one : s->errors) sum->errors[one.first] += one.second;
        return true;
    } catch (const std::bad_alloc&) {
        return false;
    }
}

typedef int (*ErrorCallback)(void* context, const char* name, uint64_t count);

inline bool statistics_each_error(const Statistics* sum, ErrorCallback call, void* context) noexcept {
    for (const auto& one : sum->errors)
        if (!call(context, one.first.c_str(), one.second)) return false;
    return true;
}

}  // namespace tenure
