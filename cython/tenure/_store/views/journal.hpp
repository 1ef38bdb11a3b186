// The ring of `journal.pyx`: one thread writes, and any number read concurrently. A reader notices if its record was
// overwritten. All words are atomic, so a read that overlaps a write is not a data race. It yields garbage, which the
// reader discards.
//
// See journal.pxd for the format. To *announce* a version is to tell readers that the journal is complete up to it.
#pragma once
#include <atomic>
#include <cstdint>
#include <cstdlib>
#include <cstring>
#include <new>

#include "tenure/_store/state/value_log.hpp"
#include "tenure/_store/views/prefix_filter.hpp"

namespace tenure {

constexpr int JOURNAL_LANDMARKS = 256;

struct Journal {
    std::atomic<uint32_t> references{1};
    alignas(64) std::atomic<uint64_t> oldest;   // position of the oldest record, in words since the journal's creation
    std::atomic<uint64_t> newest;
    std::atomic<uint64_t> recorded;             // the store's version after the newest record
    // The version up to which the journal is complete, set by `journal_publish_version`. If it is above `recorded`, the writes
    // in between were left out because they concern no watcher.
    std::atomic<uint64_t> version;
    // writer only: whether to omit the writes that cannot be watched (only strings of database 0 can be)
    bool filters;
    uint64_t examined;                          // writer only: the value of `newest` at the last `journal_publish_version`
    // The bytes from this struct to the ring. A pointer would be wrong in another process that maps the journal.
    uintptr_t ring_offset;
    uint64_t mask;
    // Starting points for searches: the position of one record in each section of the ring.
    std::atomic<uint64_t> landmarks[JOURNAL_LANDMARKS];

    std::atomic<uint64_t>* words() const noexcept {
        return reinterpret_cast<std::atomic<uint64_t>*>(reinterpret_cast<uintptr_t>(this) + ring_offset);
    }

    // Returns the filter of the key prefixes that the member's own process watches. The filter lies after the ring, where
    // it takes no memory until it is used.
    PrefixFilter* prefix_filter() const noexcept { return reinterpret_cast<PrefixFilter*>(words() + mask + 1); }

    ValueLog* value_log() const noexcept { return reinterpret_cast<ValueLog*>(prefix_filter() + 1); }
};

inline Journal* journal_allocate(uint64_t words) noexcept {
    Journal* j = new (std::nothrow) Journal();
    if (j == nullptr) return nullptr;
    // pages are only allocated when they are written
    void* ring = std::calloc(1, 8 * words + sizeof(PrefixFilter) + sizeof(ValueLog));
    if (ring == nullptr) {
        delete j;
        return nullptr;
    }
    j->ring_offset = reinterpret_cast<uintptr_t>(ring) - reinterpret_cast<uintptr_t>(j);
    j->mask = words - 1;
    return j;
}

inline Journal* journal_init_at(void* memory, uint64_t words) noexcept {
    Journal* j = new (memory) Journal();
    j->ring_offset = sizeof(Journal);
    j->mask = words - 1;
    new (j->prefix_filter()) PrefixFilter();
    value_log_init(j->value_log());
    return j;
}

inline void journal_destroy(Journal* j) noexcept {
    if (j != nullptr) std::free(j->words());
    delete j;
}

// Reads one word of the ring. Relaxed is enough: the release store of `newest` publishes the words, and a reader checks
// `oldest` afterwards to learn whether they were overwritten.
inline uint64_t journal_word(const Journal* j, uint64_t at) noexcept {
    return j->words()[at & j->mask].load(std::memory_order_relaxed);
}
inline void journal_set_word(Journal* j, uint64_t at, uint64_t word) noexcept {
    j->words()[at & j->mask].store(word, std::memory_order_relaxed);
}

// Stores `count` words from `bytes`, which need not be aligned.
inline void journal_set_words(Journal* j, uint64_t at, const char* bytes, uint64_t count) noexcept {
    std::atomic<uint64_t>* const words = j->words();
    const uint64_t mask = j->mask;
    for (const uint64_t end = at + count; at != end; ++at, bytes += 8) {
        uint64_t word;
        std::memcpy(&word, bytes, 8);
        words[at & mask].store(word, std::memory_order_relaxed);    // relaxed: as in `journal_word`
    }
}

// Returns a pointer into the ring. Only for the writer, and for bytes that do not wrap around.
inline const char* journal_in_place(const Journal* j, uint64_t at) noexcept {
    return reinterpret_cast<const char*>(j->words() + (at & j->mask));
}

// The writer calls `journal_discard_before` before it overwrites words below the new `oldest`. A reader calls
// `journal_is_intact` after it has read words. The two fences pair, so a reader that saw an overwritten word also sees the
// new `oldest`.
inline void journal_discard_before(Journal* j, uint64_t oldest) noexcept {
    j->oldest.store(oldest, std::memory_order_relaxed);
    std::atomic_thread_fence(std::memory_order_release);
}
inline bool journal_is_intact(const Journal* j, uint64_t at) noexcept {
    std::atomic_thread_fence(std::memory_order_acquire);
    return j->oldest.load(std::memory_order_relaxed) <= at;
}

}  // namespace tenure
