// The memory of `value_log.pyx`: two rings that one thread writes and any number read concurrently. The struct has no
// pointer, so processes can share it. A reader checks afterwards whether what it read was overwritten.
#pragma once
#include <atomic>
#include <cstdint>
#include <cstring>

namespace tenure {

constexpr uint64_t VALUE_LOG_NOTES = 1 << 16;
constexpr uint64_t VALUE_LOG_BYTES = 4 << 20;

struct StoredNote {
    std::atomic<uint64_t> version;
    std::atomic<uint32_t> ordinal;
    std::atomic<uint32_t> size;
    std::atomic<uint64_t> position;
    std::atomic<uint64_t> digest;
};

// Only the first five fields are initialized, so the rings take no memory until they are used.
struct ValueLog {
    std::atomic<uint64_t> first_note;           // notes are numbered from the log's creation
    std::atomic<uint64_t> end_note;
    std::atomic<uint64_t> lost_version;         // the notes of all later versions are still in the ring
    std::atomic<uint64_t> first_byte;           // the oldest intact position in `values`, counted from the log's creation
    uint64_t end_byte;                          // writer only
    StoredNote notes[VALUE_LOG_NOTES];
    char values[VALUE_LOG_BYTES];
};

inline void value_log_init(ValueLog* log) noexcept {
    log->first_note = log->end_note = log->lost_version = log->first_byte = log->end_byte = 0;
}

// The writer calls the first fence between announcing what it will overwrite and overwriting it. A reader calls the second
// between reading and checking. So a reader that saw overwritten data also sees the announcement.
inline void value_log_before_overwrite() noexcept { std::atomic_thread_fence(std::memory_order_release); }
inline void value_log_after_read() noexcept { std::atomic_thread_fence(std::memory_order_acquire); }

// Copies bytes that another thread may be overwriting, in which case the reader discards its copy.
inline void value_log_copy(char* into, const char* from, uint64_t size) noexcept {
#ifdef __SANITIZE_THREAD__
    // relaxed: the fences above order these accesses
    for (uint64_t i = 0; i < size; ++i)
        __atomic_store_n(into + i, __atomic_load_n(from + i, __ATOMIC_RELAXED), __ATOMIC_RELAXED);
#else
    std::memcpy(into, from, size);
#endif
}

}  // namespace tenure
