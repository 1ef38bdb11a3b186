// A member's clients by id, and a mailbox for each thread: CLIENT TRACKING can redirect invalidations to a client of another
// thread. Thread-safe.
#pragma once
#include <atomic>
#include <cstdint>
#include <mutex>
#include <new>
#include <string>
#include <unordered_map>
#include <utility>
#include <vector>

namespace tenure {

struct Directory {
    struct Seat {
        uint32_t side, slot;
    };
    struct Mailbox {
        std::vector<std::pair<uint64_t, std::string>> messages;  // (client id, message)
        std::atomic<bool> filled{false};
    };
    explicit Directory(std::size_t sides) : mailboxes(sides) {}
    std::mutex lock;
    std::unordered_map<uint64_t, Seat> seats;
    std::vector<Mailbox> mailboxes;
};

inline Directory* directory_new(std::size_t sides) noexcept {
    try {
        return new Directory(sides);
    } catch (const std::bad_alloc&) {
        return nullptr;
    }
}

inline void directory_free(Directory* d) noexcept { delete d; }

// False if out of memory.
inline bool directory_add(Directory* d, uint64_t id, uint32_t side, uint32_t slot) noexcept {
    try {
        const std::lock_guard<std::mutex> held(d->lock);
        d->seats[id] = {side, slot};
        return true;
    } catch (const std::bad_alloc&) {
        return false;
    }
}

inline void directory_remove(Directory* d, uint64_t id) noexcept {
    const std::lock_guard<std::mutex> held(d->lock);
    d->seats.erase(id);
}

inline bool directory_find(Directory* d, uint64_t id, uint32_t* side, uint32_t* slot) noexcept {
    const std::lock_guard<std::mutex> held(d->lock);
    const auto found = d->seats.find(id);
    if (found == d->seats.end()) return false;
    *side = found->second.side;
    *slot = found->second.slot;
    return true;
}

// Queues a message for the client `id`. Returns false if out of memory. The caller then wakes the thread of `side`.
inline bool directory_post(Directory* d, uint32_t side, uint64_t id, const char* bytes, std::size_t size) noexcept {
    try {
        const std::lock_guard<std::mutex> held(d->lock);
        d->mailboxes[side].messages.emplace_back(id, std::string(bytes, size));
        d->mailboxes[side].filled.store(true, std::memory_order_relaxed);  // relaxed: the wakeup orders it
        return true;
    } catch (const std::bad_alloc&) {
        return false;
    }
}

inline bool directory_has_mail(const Directory* d, uint32_t side) noexcept {
    return d->mailboxes[side].filled.load(std::memory_order_relaxed);  // relaxed: the messages are read under the lock
}

typedef void (*MessageCallback)(void* context, uint64_t id, const char* bytes, std::size_t size);

inline void directory_take_mail(Directory* d, uint32_t side, MessageCallback call, void* context) noexcept {
    std::vector<std::pair<uint64_t, std::string>> messages;
    {
        const std::lock_guard<std::mutex> held(d->lock);
        messages.swap(d->mailboxes[side].messages);
        d->mailboxes[side].filled.store(false, std::memory_order_relaxed);  // relaxed: under the lock
    }
    for (const auto& one : messages) call(context, one.first, one.second.data(), one.second.size());
}

}  // namespace tenure
