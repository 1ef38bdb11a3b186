"""Subscribers by channel, and readers by tracked key; see `audience.hpp`."""

from libc.stdint cimport int32_t, uint32_t, uint64_t
from libcpp.atomic cimport atomic

from tenure._core.vec cimport Vec
from tenure._redis.connections.types cimport Audience, Listeners


cdef extern from "tenure/_redis/connections/audience.hpp" namespace "tenure" nogil:
    ctypedef void (*ForListeners)(void* context, const char* name, size_t size, void* const* clients, size_t count) noexcept
    ctypedef void (*ForAudience)(void* context, const char* name, size_t size, uint64_t count) noexcept
    Listeners* listeners_new() noexcept
    void listeners_free(Listeners* listeners) noexcept
    bint listeners_add(Listeners* listeners, uint32_t kind, const char* name, size_t size, void* client) noexcept
    void listeners_remove(Listeners* listeners, uint32_t kind, const char* name, size_t size, void* client) noexcept
    void listeners_each(
        const Listeners* listeners, uint32_t kind, const char* name, size_t size, ForListeners call, void* context) noexcept
    bint listeners_has(Listeners* listeners, uint32_t kind, const char* name, size_t size, const void* client) noexcept
    void listeners_clear(Listeners* listeners, uint32_t kind) noexcept
    size_t listeners_forget(Listeners* listeners, uint32_t kind, const char* name, size_t size) noexcept
    size_t listeners_leave(Listeners* listeners, uint32_t kind, const void* client) noexcept
    Audience* audience_new() noexcept
    void audience_free(Audience* audience) noexcept
    bint audience_set(
        Audience* audience, uint64_t member, uint32_t kind, const char* name, size_t size, uint32_t count) noexcept
    bint audience_change(
        Audience* audience, uint64_t own, uint32_t kind, const char* name, size_t size, int32_t change) noexcept
    void audience_forget(Audience* audience, uint64_t member) noexcept
    void audience_each(
        Audience* audience, uint32_t kind, const char* name, size_t size, ForAudience call, void* context) noexcept
    bint audience_tell(Audience* audience, uint64_t own, bint all, Vec[char]* out) noexcept
    atomic[uint32_t]* audience_news(Audience* audience) noexcept
    atomic[uint32_t]* audience_trackers(Audience* audience) noexcept
