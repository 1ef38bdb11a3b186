// A per-process cache from scan cursors to the keys at which the scans continue. A scan that finds a slot in use skips
// the cache. So no thread waits, and a child that was forked while a slot was in use merely loses that slot.
#pragma once
#include <atomic>
#include <cstdint>
#include <cstring>

namespace tenure {

constexpr std::size_t MAX_CACHED_KEY_BYTES = 488;  // longer keys are not cached

struct CachedCursor {
    std::atomic<bool> in_use;
    std::uint32_t size;
    std::uint64_t name;
    char bytes[MAX_CACHED_KEY_BYTES];
};

static CachedCursor remembered[4096];  // pages are only allocated when they are used

inline CachedCursor* lock_cursor_slot(std::uint64_t name) noexcept {
    CachedCursor* slot = &remembered[(name >> 24) % 4096];
    return slot->in_use.exchange(true, std::memory_order_acquire) ? nullptr : slot;
}

inline void cursor_cache_put(std::uint64_t name, const char* bytes, std::uint32_t size) noexcept {
    if (size > MAX_CACHED_KEY_BYTES) return;
    CachedCursor* slot = lock_cursor_slot(name);
    if (slot == nullptr) return;
    slot->name = name;
    slot->size = size;
    std::memcpy(slot->bytes, bytes, size);
    slot->in_use.store(false, std::memory_order_release);
}

// Copies the cursor's key to `into`. Returns false if the key is not in the cache, or its slot is in use.
inline bool cursor_cache_get(std::uint64_t name, char* into, std::uint32_t* size) noexcept {
    CachedCursor* slot = lock_cursor_slot(name);
    if (slot == nullptr) return false;
    const bool known = slot->name == name;
    if (known) {
        *size = slot->size;
        std::memcpy(into, slot->bytes, slot->size);
    }
    slot->in_use.store(false, std::memory_order_release);
    return known;
}

inline void cursor_cache_clear() noexcept {
    for (CachedCursor& slot : remembered) slot.name = 0;
}

}  // namespace tenure
