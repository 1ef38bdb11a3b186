"""`ReadSource` and `ReadHandle`: the Python owners of what the C interface reads from, and the reads themselves.

Thread-safe. A handle refers to no Python object, so it can be used and released without the GIL. The `ReadSource` keeps
the memory of its target alive, and waits for the reads in progress before it drops that memory.

TENURE_ASK tells a C caller that the read cannot be answered from local memory.
"""

cimport cython
from libcpp.atomic cimport memory_order_acquire, memory_order_relaxed


cdef extern from "tenure/capi.hpp":
    const int64_t TENURE_ASK

cdef extern from "tenure/_core/read_source.hpp" namespace "tenure" nogil:
    cdef cppclass ReadCounter:
        pass
    bint generation_open() noexcept
    Source* source_new(FenceHandle* fence) noexcept
    void source_open(Source* source, const ReadTarget* target) noexcept
    void source_withdraw(Source* source) noexcept
    void source_release(Source* source) noexcept
    Handle* handle_new(Source* source) noexcept
    Handle* handle_retain(Handle* handle) noexcept
    void handle_release(Handle* handle) noexcept
    ReadTarget fence_target(FenceHandle* fence) noexcept
    ReadCounter* read_begin(Handle* handle) noexcept
    void read_end(ReadCounter* counter) noexcept

if not generation_open():
    raise MemoryError("out of memory while setting up fork detection for the C interface")


@cython.final
# The garbage collector must not clear `self.target_owner`, which owns the memory that C callers may be reading. Opting
# out leaks nothing, because `target_owner` forms no cycle with the source.
@cython.no_gc
cdef class ReadSource:
    """Exposes the lease and the applied index of `fence` to the C interface. Starts closed if `fence` is None.

    `tenure._store.reads.native_reads` adds the keys of a store.
    """

    def __cinit__(self, Fence fence=None):
        cdef ReadTarget target
        self.source = source_new(<FenceHandle*>NULL if fence is None else fence.handle)
        if self.source == NULL:
            raise MemoryError("out of memory while setting up the C interface")
        if fence is not None:
            target = self.own_target()
            source_open(self.source, &target)

    def __dealloc__(self):
        # C handles may outlive this object. If `self.target_owner` is set, it owns the memory that they read and may be freed
        # now, so close the source first. Otherwise they read only `source.fence`, which lives as long as the source.
        if self.target_owner is not None:
            source_withdraw(self.source)
        source_release(self.source)

    cdef ReadTarget own_target(self) noexcept:
        return fence_target(self.source.fence)

    cdef void set_target(self, const ReadTarget* target, object keeps) noexcept:
        # The GIL stays held during the wait for readers. Readers never need the GIL, and holding the GIL makes the change
        # of target atomic for other Python threads.
        with cython.critical_section(self):
            if target == NULL:
                source_withdraw(self.source)
            else:
                source_open(self.source, target)
            # swap, so that the old `self.target_owner` is freed on return, outside the critical section
            self.target_owner, keeps = keeps, self.target_owner

    def close(self):
        """Close the source: reads through all its handles return TENURE_ASK. May be called repeatedly."""
        self.set_target(NULL, None)


@cython.final
cdef class ReadHandle:
    """One user's reference to a `ReadSource`. It can be closed without affecting other users."""

    def __cinit__(self, ReadSource source not None):
        self.handle = handle_new(source.source)
        if self.handle == NULL:
            raise MemoryError("out of memory while creating a handle for the C interface")

    def __dealloc__(self):
        handle_release(self.handle)

    def close(self):
        """Close this handle only: its reads return TENURE_ASK. May be called repeatedly."""
        # relaxed: the flag guards no data, and a read that begins after `close` has returned is already ordered after it
        self.handle.closed.store(True, memory_order_relaxed)


cdef Handle* retain(Handle* handle) noexcept nogil:
    """This and the functions below implement the C interface, which `capsule.pyx` exports.

    They must be compiled in this folder. They detect a fork through `generation_word` (generation.hpp), of which each
    extension module has its own copy.
    """
    return handle_retain(handle)


cdef void release(Handle* handle) noexcept nogil:
    handle_release(handle)


cdef int64_t try_lease_read(Handle* handle) noexcept nogil:
    cdef ReadCounter* counter = read_begin(handle)
    if counter == NULL:
        return TENURE_ASK
    cdef int64_t index = target_fence(&handle.source.target)
    read_end(counter)
    return index


cdef int64_t try_local_read(Handle* handle) noexcept nogil:
    cdef ReadCounter* counter = read_begin(handle)
    if counter == NULL:
        return TENURE_ASK
    cdef Cover cover = target_cover(&handle.source.target)
    read_end(counter)
    return cover.applied if covers_all_keys(cover) else TENURE_ASK


cdef int64_t applied_index(Handle* handle) noexcept nogil:
    cdef ReadCounter* counter = read_begin(handle)
    if counter == NULL:
        return 0
    # acquire: the caller sees the effects of every entry up to the index
    cdef int64_t index = handle.source.target.applied.load(memory_order_acquire)
    read_end(counter)
    return index


cdef int64_t lease_remaining_ns(Handle* handle) noexcept nogil:
    cdef ReadCounter* counter = read_begin(handle)
    if counter == NULL:
        return 0
    cdef const ReadTarget* target = &handle.source.target
    cdef int64_t now_ns = clock_now_ns(), expiry_ns = lease_expiry_ns(target.lease)
    cdef bint is_valid = 0 < now_ns < expiry_ns and target_is_alive(target)
    read_end(counter)
    return expiry_ns - now_ns if is_valid else 0


cdef int64_t try_get(
        Handle* handle, const char* key, size_t key_size, int64_t max_age_ns, char* buffer, size_t capacity) noexcept nogil:
    cdef ReadCounter* counter = read_begin(handle)
    if counter == NULL:
        return TENURE_ASK
    cdef const ReadTarget* target = &handle.source.target
    cdef int64_t size = TENURE_ASK if target.get == NULL else target.get(target, key, key_size, max_age_ns, buffer, capacity)
    read_end(counter)
    return size
