// Maps channels and patterns to their subscribers; see subscriptions.pxd. Allocation failures are returned, never thrown.
#pragma once
#include <atomic>
#include <cstdint>
#include <cstring>
#include <map>
#include <mutex>
#include <new>
#include <set>
#include <string>
#include <string_view>
#include <tuple>
#include <unordered_map>
#include <vector>

#include "tenure/_core/vec.hpp"

namespace tenure {

constexpr uint32_t LISTENING_KINDS = 3;

// The clients of one thread, by subscription. Only that thread uses it.
struct Listeners {
    // The last kind holds tracked keys.
    std::unordered_map<std::string, std::vector<void*>> names[LISTENING_KINDS + 1];
    // Each subscription, by its client, kind and name. The subscription owns the name's bytes.
    std::map<std::tuple<uintptr_t, uint32_t, std::string_view>, void*> index;
};

inline Listeners* listeners_new() noexcept { return new (std::nothrow) Listeners; }
inline void listeners_free(Listeners* l) noexcept { delete l; }

inline auto index_key(const void* client, uint32_t kind, const char* name, size_t size) noexcept {
    return std::make_tuple(reinterpret_cast<uintptr_t>(client), kind, std::string_view(name, size));
}

inline bool index_add(
    Listeners* l, const void* client, uint32_t kind, const char* name, size_t size, void* subscription) noexcept {
    try {
        l->index.emplace(index_key(client, kind, name, size), subscription);
        return true;
    } catch (const std::bad_alloc&) {
        return false;
    }
}

inline void* index_find(const Listeners* l, const void* client, uint32_t kind, const char* name, size_t size) noexcept {
    const auto found = l->index.find(index_key(client, kind, name, size));
    return found == l->index.end() ? nullptr : found->second;
}

inline void index_remove(Listeners* l, const void* client, uint32_t kind, const char* name, size_t size) noexcept {
    l->index.erase(index_key(client, kind, name, size));
}

inline bool listeners_add(Listeners* l, uint32_t kind, const char* name, size_t size, void* client) noexcept {
    try {
        l->names[kind][std::string(name, size)].push_back(client);
        return true;
    } catch (const std::bad_alloc&) {
        return false;
    }
}

inline void listeners_remove(Listeners* l, uint32_t kind, const char* name, size_t size, void* client) noexcept {
    try {
        const auto found = l->names[kind].find(std::string(name, size));
        if (found == l->names[kind].end()) return;
        auto& clients = found->second;
        for (size_t i = 0; i < clients.size(); i++)
            if (clients[i] == client) {
                clients.erase(clients.begin() + static_cast<ptrdiff_t>(i));
                break;
            }
        if (clients.empty()) l->names[kind].erase(found);
    } catch (const std::bad_alloc&) {
        for (auto& one : l->names[kind])        // no memory for the key: search linearly
            if (one.first.size() == size && std::memcmp(one.first.data(), name, size) == 0)
                for (auto& subscriber : one.second)
                    if (subscriber == client) subscriber = nullptr;
    }
}

inline bool listeners_has(Listeners* l, uint32_t kind, const char* name, size_t size, const void* client) noexcept {
    try {
        const auto found = l->names[kind].find(std::string(name, size));
        if (found == l->names[kind].end()) return false;
        for (const auto* subscriber : found->second)
            if (subscriber == client) return true;
    } catch (const std::bad_alloc&) {
        return false;
    }
    return false;
}

inline void listeners_clear(Listeners* l, uint32_t kind) noexcept { l->names[kind].clear(); }

// Removes all subscribers of this name, and returns their number.
inline size_t listeners_remove_name(Listeners* l, uint32_t kind, const char* name, size_t size) noexcept {
    try {
        const auto found = l->names[kind].find(std::string(name, size));
        if (found == l->names[kind].end()) return 0;
        const size_t count = found->second.size();
        l->names[kind].erase(found);
        return count;
    } catch (const std::bad_alloc&) {
        return 0;
    }
}

// Removes all of a client's subscriptions of one kind, and returns their number.
inline size_t listeners_remove_client(Listeners* l, uint32_t kind, const void* client) noexcept {
    size_t count = 0;
    for (auto one = l->names[kind].begin(); one != l->names[kind].end();) {
        auto& clients = one->second;
        for (size_t i = 0; i < clients.size(); i++)
            if (clients[i] == client) {
                clients.erase(clients.begin() + static_cast<ptrdiff_t>(i));
                count++;
                break;
            }
        one = clients.empty() ? l->names[kind].erase(one) : std::next(one);
    }
    return count;
}

// `listeners_each` calls this with the subscribers of `name`, or of every name of the kind if `name` is null.
typedef void (*ListenersCallback)(void* context, const char* name, size_t size, void* const* clients, size_t count);

inline void listeners_each(
    const Listeners* l, uint32_t kind, const char* name, size_t size, ListenersCallback call, void* context) noexcept {
    if (l->names[kind].empty()) return;
    if (name == nullptr) {
        for (const auto& one : l->names[kind])
            call(context, one.first.data(), one.first.size(), one.second.data(), one.second.size());
        return;
    }
    try {
        const auto found = l->names[kind].find(std::string(name, size));
        if (found != l->names[kind].end()) call(context, name, size, found->second.data(), found->second.size());
    } catch (const std::bad_alloc&) {
        return;
    }
}

// The subscriber counts of all members. Thread-safe: the lock is held briefly, and never on the path of a read.
struct Subscribers {
    std::mutex lock;
    std::map<std::string, std::map<uint64_t, uint32_t>> names[LISTENING_KINDS];     // by member
    // This member's changes that were not sent yet.
    std::set<std::pair<uint32_t, std::string>> changed;
    std::atomic<uint32_t> revision;
    std::atomic<uint32_t> trackers;     // local clients that track keys
};

inline Subscribers* subscribers_new() noexcept { return new (std::nothrow) Subscribers{}; }
inline void subscribers_free(Subscribers* a) noexcept { delete a; }
inline std::atomic<uint32_t>* subscribers_revision(Subscribers* a) noexcept { return &a->revision; }
inline std::atomic<uint32_t>* subscribers_trackers(Subscribers* a) noexcept { return &a->trackers; }

inline bool subscribers_set(
    Subscribers* a, uint64_t member, uint32_t kind, const char* name, size_t size, uint32_t count) noexcept {
    try {
        const std::lock_guard<std::mutex> held(a->lock);
        const std::string key(name, size);
        auto& members = a->names[kind][key];
        if (count) members[member] = count;
        else members.erase(member);
        if (members.empty()) a->names[kind].erase(key);
        return true;
    } catch (const std::bad_alloc&) {
        return false;
    }
}

inline bool subscribers_change(
    Subscribers* a, uint64_t own, uint32_t kind, const char* name, size_t size, int32_t change) noexcept {
    try {
        // one lock for reading and writing the count: clients of several threads subscribe to the same channel
        const std::lock_guard<std::mutex> held(a->lock);
        const std::string key(name, size);
        a->changed.emplace(kind, key);
        auto& members = a->names[kind][key];
        if ((members[own] += static_cast<uint32_t>(change)) == 0) members.erase(own);
        if (members.empty()) a->names[kind].erase(key);
    } catch (const std::bad_alloc&) {
        return false;
    }
    // release: a thread that sees the new `revision` also sees the change
    a->revision.fetch_add(1, std::memory_order_release);
    return true;
}

inline void subscribers_forget(Subscribers* a, uint64_t member) noexcept {
    const std::lock_guard<std::mutex> held(a->lock);
    for (auto& names : a->names)
        for (auto one = names.begin(); one != names.end();) {
            one->second.erase(member);
            one = one->second.empty() ? names.erase(one) : std::next(one);
        }
}

typedef void (*SubscribersCallback)(void* context, const char* name, size_t size, uint64_t count);

// Counts the subscribers on one member, or on all with EVERY_MEMBER. A null `name` selects every name that has subscribers.
constexpr uint64_t EVERY_MEMBER = 0;

inline void subscribers_each(
    Subscribers* a, uint64_t member, uint32_t kind, const char* name, size_t size, SubscribersCallback call,
    void* context) noexcept {
    const std::lock_guard<std::mutex> held(a->lock);
    const auto tell = [&](const std::string& key, const std::map<uint64_t, uint32_t>& members) {
        uint64_t count = 0;
        for (const auto& one : members) count += member == EVERY_MEMBER || one.first == member ? one.second : 0;
        if (count) call(context, key.data(), key.size(), count);
    };
    if (a->names[kind].empty()) return;
    if (name == nullptr) {
        for (const auto& one : a->names[kind]) tell(one.first, one.second);
        return;
    }
    try {
        const auto found = a->names[kind].find(std::string(name, size));
        if (found != a->names[kind].end()) tell(found->first, found->second);
    } catch (const std::bad_alloc&) {
        return;
    }
}

inline bool put_count(Vec<char>* out, uint32_t kind, const std::string& name, uint32_t count) noexcept {
    const uint32_t head[3] = {kind, count, static_cast<uint32_t>(name.size())};
    if (!out->reserve(out->size + sizeof(head) + name.size())) return false;
    out->put(head, sizeof(head));
    out->put(name.data(), name.size());
    return !out->failed;
}

// Encodes this member's counts, all or only the changed ones. Each is: kind u32, count u32, size u32, name.
inline bool subscribers_report(Subscribers* a, uint64_t own, bool all, Vec<char>* out) noexcept {
    const std::lock_guard<std::mutex> held(a->lock);
    if (all) {
        for (uint32_t kind = 0; kind < LISTENING_KINDS; kind++)
            for (const auto& one : a->names[kind]) {
                const auto mine = one.second.find(own);
                if (mine != one.second.end() && !put_count(out, kind, one.first, mine->second)) return false;
            }
        return true;
    }
    for (const auto& one : a->changed) {
        const auto found = a->names[one.first].find(one.second);
        uint32_t count = 0;
        if (found != a->names[one.first].end()) {
            const auto mine = found->second.find(own);
            count = mine == found->second.end() ? 0 : mine->second;
        }
        if (!put_count(out, one.first, one.second, count)) return false;
    }
    a->changed.clear();
    return true;
}

}  // namespace tenure
