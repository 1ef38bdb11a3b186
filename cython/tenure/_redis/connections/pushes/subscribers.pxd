"""Subscribers by channel, and readers by tracked key; see `subscribers.hpp`."""

from libc.stdint cimport int32_t, uint32_t, uint64_t
from libcpp.atomic cimport atomic

from tenure._core.vec cimport Vec
from tenure._redis.connections.state.compiled cimport Front, Listeners, Subscribers


cdef extern from "tenure/_redis/connections/pushes/subscribers.hpp" namespace "tenure" nogil:
    ctypedef void (*ListenersCallback)(
        void* context, const char* name, size_t size, void* const* clients, size_t count) noexcept
    ctypedef void (*SubscribersCallback)(void* context, const char* name, size_t size, uint64_t count) noexcept
    Listeners* listeners_new() noexcept
    void listeners_free(Listeners* listeners) noexcept
    bint index_add(
        Listeners* listeners, const void* client, uint32_t kind, const char* name, size_t size, void* subscription) noexcept
    void* index_find(const Listeners* listeners, const void* client, uint32_t kind, const char* name, size_t size) noexcept
    void index_remove(Listeners* listeners, const void* client, uint32_t kind, const char* name, size_t size) noexcept
    bint listeners_add(Listeners* listeners, uint32_t kind, const char* name, size_t size, void* client) noexcept
    void listeners_remove(Listeners* listeners, uint32_t kind, const char* name, size_t size, void* client) noexcept
    void listeners_each(
        const Listeners* listeners, uint32_t kind, const char* name, size_t size, ListenersCallback call,
        void* context) noexcept
    bint listeners_has(Listeners* listeners, uint32_t kind, const char* name, size_t size, const void* client) noexcept
    void listeners_clear(Listeners* listeners, uint32_t kind) noexcept
    size_t listeners_remove_name(Listeners* listeners, uint32_t kind, const char* name, size_t size) noexcept
    size_t listeners_remove_client(Listeners* listeners, uint32_t kind, const void* client) noexcept
    Subscribers* subscribers_new() noexcept
    void subscribers_free(Subscribers* subscribers) noexcept
    bint subscribers_set(
        Subscribers* subscribers, uint64_t member, uint32_t kind, const char* name, size_t size, uint32_t count) noexcept
    bint subscribers_change(
        Subscribers* subscribers, uint64_t own, uint32_t kind, const char* name, size_t size, int32_t change) noexcept
    void subscribers_forget(Subscribers* subscribers, uint64_t member) noexcept
    const uint64_t EVERY_MEMBER
    void subscribers_each(
        Subscribers* subscribers, uint64_t member, uint32_t kind, const char* name, size_t size, SubscribersCallback call,
        void* context) noexcept
    bint subscribers_report(Subscribers* subscribers, uint64_t own, bint all, Vec[char]* out) noexcept
    atomic[uint32_t]* subscribers_revision(Subscribers* subscribers) noexcept
    atomic[uint32_t]* subscribers_trackers(Subscribers* subscribers) noexcept


cdef inline uint64_t reported_member_id(const Front* f) noexcept nogil:
    """The member whose subscribers PUBSUB and INFO report. Clients of Redis Cluster add up the replies of all nodes."""
    return f.member_id if f.store.slot_share.group_count else EVERY_MEMBER
