// Distinguishes a process from its forked children with one load (hazards A2 and A3 in
// docs/internals/design/0012-attached-processes.md). Each process has a number, its *generation*. The number is in a page
// that the kernel zeroes in a child. That also covers clone() and _Fork(), where no fork handler runs.
#pragma once
#include <pthread.h>
#include <sys/mman.h>

#include <atomic>
#include <cstdint>

namespace tenure {

inline std::atomic<uint64_t>* generation_word = nullptr;

// Maps the page of `generation_word`. Call it once, at import. Returns false if out of memory.
inline bool generation_open() noexcept {
    // MADV_WIPEONFORK, which older headers lack. If the kernel lacks it too, the fork handler below zeroes the word.
    constexpr int WIPE_ON_FORK = 18;
    void* page = mmap(nullptr, sizeof(uint64_t), PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (page == MAP_FAILED) return false;
    generation_word = static_cast<std::atomic<uint64_t>*>(page);
    madvise(page, sizeof(uint64_t), WIPE_ON_FORK);
    return pthread_atfork(nullptr, nullptr, [] { generation_word->store(0); }) == 0;
}

// Returns this process's generation, and assigns one on the first call in each process. The generation is above 0, and above
// those of the process's ancestors, because a forked child inherits `counter` and keeps incrementing it.
inline uint64_t generation_now() noexcept {
    static std::atomic<uint64_t> counter{0};
    uint64_t wiped = 0;
    generation_word->compare_exchange_strong(wiped, ++counter);
    return generation_word->load();
}

}  // namespace tenure
