"""`FrontEnd`: the base class of protocol servers that run on a host's loop."""

from libc.stdint cimport INT64_MAX


cdef int start_nothing(void* self) noexcept nogil:
    return 0


cdef void ignore_event(void* self, uint64_t token, uint32_t events) noexcept nogil:
    pass


cdef bint has_no_work(const void* self) noexcept nogil:
    return False


cdef void ignore_time(void* self, int64_t monotonic_ns) noexcept nogil:
    pass


cdef bint flush_nothing(void* self) noexcept nogil:
    return False


cdef int64_t never_due(const void* self) noexcept nogil:
    return INT64_MAX


cdef void ignore_peer(void* self, uint64_t peer) noexcept nogil:
    pass


cdef void ignore_data(void* self, uint64_t peer, uint32_t kind, const char* bytes, uint32_t size) noexcept nogil:
    pass


cdef void ignore_tls(void* self, TlsContext* context) noexcept nogil:
    pass


cdef void do_nothing(void* self) noexcept nogil:
    pass


cdef class FrontEnd:
    """A protocol server on a host's loop. Compiled subclasses implement `open`."""

    cdef int open(self, const HostContext* context, FrontCallbacks* calls) except -1:
        """Fill `calls` with callbacks that do nothing. A subclass then replaces the callbacks that it needs."""
        calls.start = start_nothing
        calls.on_event = ignore_event
        calls.has_queued_work = calls.is_busy = has_no_work
        calls.serve = calls.tick = ignore_time
        calls.flush = flush_nothing
        calls.due_ns = never_due
        calls.peer_connected = ignore_peer
        calls.on_data = ignore_data
        calls.set_tls = ignore_tls
        calls.stop = calls.end = calls.close = calls.free = calls.after_fork = do_nothing
        return 0
