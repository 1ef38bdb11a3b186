# The memory that handles of the C interface read from. `read_source.hpp` explains handles, sources and targets.
#
# In short: each user has a *handle*, which refers to one member's *source*. The source points at a *target*: the member's
# lease, applied index and keys. A *fence* is the check of the lease before a read from local memory (fence.hpp).

from libc.stdint cimport int64_t
from libcpp cimport bool as cbool
from libcpp.atomic cimport atomic


cdef extern from "tenure/_core/read_source.hpp" namespace "tenure" nogil:
    cdef struct ReadTarget:
        const LeaseWord* lease
        const LeaseWord* grant
        const atomic[int64_t]* applied
        const atomic[int64_t]* received
        cbool (*is_alive)(const ReadTarget* target) noexcept nogil
        int64_t (*get)(
            const ReadTarget* target, const char* key, size_t key_size, int64_t max_age_ns, char* buffer, size_t capacity
        ) noexcept nogil
        void* view
    cdef cppclass Source:
        ReadTarget target
        FenceHandle* fence
    cdef cppclass Handle:
        Source* source
        atomic[cbool] closed

    int64_t target_fence(const ReadTarget* target) noexcept         # the applied index; -1 without a valid lease
    Cover target_cover(const ReadTarget* target) noexcept


cdef class ReadSource:
    cdef Source* source         # this object owns one reference; the pointer is set only once
    # the object that owns the memory that `source.target` points into; referenced to keep that memory alive
    cdef object keeps

    # Returns a target that has the lease and applied index of the `Fence` given to the constructor, but no keys.
    cdef ReadTarget own_target(self) noexcept
    # Replaces the target, after waiting for its readers. A null `target` closes the source.
    cdef void point_at(self, const ReadTarget* target, object keeps) noexcept


cdef class ReadHandle:
    cdef Handle* handle         # this object owns one reference; the pointer is set only once
