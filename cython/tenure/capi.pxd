"""The C interface of tenure for Cython: reads of keys and of the lease, callable without the GIL from any thread.

    cimport tenure.capi as capi
    capi.tenure_import()                                  # once per module, at its import
    handle = capi.tenure_fence_from_object(store)         # with the GIL
    with nogil:
        size = capi.tenure_fence_try_get(handle, key, key_size, 0, buffer, capacity)  # or TENURE_MISSING, TENURE_ASK
    capi.tenure_fence_release(handle)

Build with the directory that contains the installed `tenure` package as include directory. See `capi.hpp` for the rules.
"""

from libc.stdint cimport int64_t


cdef extern from "tenure/capi.hpp":
    ctypedef struct tenure_fence:
        pass

    enum:
        TENURE_ASK
        TENURE_MISSING

    # These need the GIL.
    int tenure_import() except -1
    tenure_fence* tenure_fence_from_object(object fence) except NULL

    # These are thread-safe and do not need the GIL. Reads never block.
    tenure_fence* tenure_fence_retain(tenure_fence* handle) noexcept nogil
    void tenure_fence_release(tenure_fence* handle) noexcept nogil
    int64_t tenure_fence_try_lease_read(tenure_fence* handle) noexcept nogil
    int64_t tenure_fence_try_local_read(tenure_fence* handle) noexcept nogil
    int64_t tenure_fence_applied_index(tenure_fence* handle) noexcept nogil
    int64_t tenure_fence_lease_remaining_ns(tenure_fence* handle) noexcept nogil
    int64_t tenure_fence_try_get(
        tenure_fence* handle, const char* key, size_t key_size, int64_t max_age_ns, char* buffer, size_t capacity
    ) noexcept nogil
