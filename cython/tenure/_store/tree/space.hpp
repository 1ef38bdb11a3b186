// The parts of the space (a store's memory region and allocator) that Cython cannot express: reserving the address range,
// returning pages, and telling AddressSanitizer which blocks are free. The logic is in `space.pyx`.
#pragma once
#include <fcntl.h>
#include <sched.h>
#include <sys/mman.h>
#include <unistd.h>

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <cstring>

#if defined(__SANITIZE_ADDRESS__)
#include <sanitizer/asan_interface.h>
#define TENURE_POISONS 1
#elif defined(__has_feature)
#if __has_feature(address_sanitizer)
#include <sanitizer/asan_interface.h>
#define TENURE_POISONS 1
#endif
#endif

namespace tenure {

// Reserves `bytes` of address space, aligned to `align`. A page takes memory only once it is written. With `shared`, the
// range maps an in-memory file that other processes may map later. `*fd` receives that file, or -1 if the memory is private
// to this process. Returns null if the system refuses.
inline char* space_map(std::size_t bytes, std::size_t align, bool shared, int* fd) noexcept {
    *fd = shared ? memfd_create("tenure-store", MFD_CLOEXEC | MFD_ALLOW_SEALING) : -1;
    if (*fd >= 0 && *fd <= STDERR_FILENO) {  // a standard stream is closed, and stray output must not reach the store
        const int moved = fcntl(*fd, F_DUPFD_CLOEXEC, STDERR_FILENO + 1);
        close(*fd);
        *fd = moved;
    }
    if (*fd >= 0 && ftruncate(*fd, static_cast<off_t>(bytes)) != 0) {
        close(*fd);
        *fd = -1;
    }
    // Reserve `align` extra bytes, so that the range contains an aligned start. The excess is unmapped below.
    char* begin = static_cast<char*>(
        mmap(nullptr, bytes + align, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0));
    if (begin == MAP_FAILED) {
        if (*fd >= 0) close(*fd);
        *fd = -1;
        return nullptr;
    }
    char* aligned = begin + (align - reinterpret_cast<uintptr_t>(begin) % align) % align;
    if (aligned != begin) munmap(begin, static_cast<std::size_t>(aligned - begin));
    munmap(aligned + bytes, static_cast<std::size_t>(begin + align - aligned));
    const int flags = MAP_FIXED | MAP_NORESERVE | (*fd >= 0 ? MAP_SHARED : MAP_PRIVATE | MAP_ANONYMOUS);
    if (mmap(aligned, bytes, PROT_READ | PROT_WRITE, flags, *fd, 0) == MAP_FAILED) {
        munmap(aligned, bytes);
        if (*fd >= 0) close(*fd);
        *fd = -1;
        return nullptr;
    }
    return aligned;
}

inline void space_unmap(char* base, std::size_t bytes, int fd) noexcept {
    munmap(base, bytes);
    if (fd >= 0) close(fd);
}

// Returns the pages to the system; they read as zeros afterwards. Best effort: a failure only costs memory.
inline void release_pages(char* begin, std::size_t bytes, bool shared) noexcept {
    madvise(begin, bytes, shared ? MADV_REMOVE : MADV_DONTNEED);
}

inline void unpoison_block(void* block, std::size_t bytes) noexcept {
#if defined(TENURE_POISONS)
    ASAN_UNPOISON_MEMORY_REGION(block, bytes);
#else
    (void)block;
    (void)bytes;
#endif
}

inline void poison_block(void* block, std::size_t bytes) noexcept {
#if defined(TENURE_POISONS)
    ASAN_POISON_MEMORY_REGION(block, bytes);
#else
    (void)block;
    (void)bytes;
#endif
}

// A spin lock that at most two threads use, each for a few instructions. A waiting thread yields the processor. Zeroed
// memory is an unlocked lock.
struct SlabLock {
    uint32_t word;

    void lock() noexcept {
        // acquire: pairs with the store in `unlock`, so the previous owner's writes are visible
        while (__atomic_exchange_n(&word, 1u, __ATOMIC_ACQUIRE) != 0) sched_yield();
    }
    void unlock() noexcept { __atomic_store_n(&word, 0u, __ATOMIC_RELEASE); }  // release: pairs with the exchange in `lock`
};

// Access to `Region.slabs_high_water`, which changes under the lock but is also read without it. Relaxed is enough: the
// count only grows, and the reader (`space_can_allocate`) leaves a margin of spare slabs.
inline uint32_t load_relaxed32(const uint32_t* word) noexcept { return __atomic_load_n(word, __ATOMIC_RELAXED); }
inline void add_relaxed32(uint32_t* word, uint32_t by) noexcept { __atomic_store_n(word, *word + by, __ATOMIC_RELAXED); }

// Prefetches the cache line at `at`. g++ assumes that a function which only prefetches has no effect, and removes its
// calls. The empty `asm` prevents that.
inline void prefetch(const void* at) noexcept {
    __builtin_prefetch(at);
    asm volatile("");
}
inline void prefetch_for_write(const void* at) noexcept {
    __builtin_prefetch(at, 1);
    asm volatile("");
}
inline uint64_t byteswap64(uint64_t x) noexcept { return __builtin_bswap64(x); }
inline int highest_bit(uint64_t x) noexcept { return 63 - __builtin_clzll(x); }  // x must not be 0

}  // namespace tenure
