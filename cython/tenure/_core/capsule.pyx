"""The table behind `tenure.capi`: one static struct of functions, published as the capsule `api`.

It is filled at import and constant afterwards, so any thread may use it until the process exits.
"""

from cpython.pycapsule cimport PyCapsule_New
from libc.stdint cimport int64_t, uint32_t


cdef extern from "tenure/capi.hpp":
    const char* TENURE_CAPI_NAME
    const uint32_t TENURE_CAPI_VERSION
    ctypedef struct tenure_fence:
        pass
    ctypedef struct tenure_capi:
        uint32_t version
        uint32_t size_bytes
        tenure_fence* (*fence_from_object)(object source) except NULL
        tenure_fence* (*fence_retain)(tenure_fence* handle) noexcept nogil
        void (*fence_release)(tenure_fence* handle) noexcept nogil
        int64_t (*fence_try_lease_read)(tenure_fence* handle) noexcept nogil
        int64_t (*fence_applied_index)(tenure_fence* handle) noexcept nogil
        int64_t (*fence_lease_remaining_ns)(tenure_fence* handle) noexcept nogil
        int64_t (*fence_try_get)(
            tenure_fence* handle, const char* key, size_t key_size, int64_t max_age_ns, char* buffer, size_t capacity
        ) noexcept nogil
        int64_t (*fence_try_local_read)(tenure_fence* handle) noexcept nogil


cdef ReadHandle read_handle_of(object source):
    """Return the read handle of a fence, store, engine or coordinator.

    This layer cannot import stores, engines or coordinators, so they supply their handles through `_read_handle`.
    """
    if isinstance(source, Fence):
        return ReadHandle(ReadSource(source))
    # e.g. `Coordinator.fence`, whose own handle is closed together with the fence
    if isinstance(source, ClosableFence) and source.read_handle is not None:
        return source.read_handle
    if not hasattr(type(source), "_read_handle"):
        raise TypeError(
            f"tenure_fence_from_object takes a store, an engine or a coordinator of one group, not {type(source).__name__}")
    return source._read_handle()


cdef tenure_fence* api_from_object(object source) except NULL:
    cdef ReadHandle owner = read_handle_of(source)
    return <tenure_fence*>retain(owner.handle)


cdef tenure_fence* api_retain(tenure_fence* handle) noexcept nogil:
    return <tenure_fence*>retain(<Handle*>handle)


cdef void api_release(tenure_fence* handle) noexcept nogil:
    release(<Handle*>handle)


cdef int64_t api_try_lease_read(tenure_fence* handle) noexcept nogil:
    return try_lease_read(<Handle*>handle)


cdef int64_t api_try_local_read(tenure_fence* handle) noexcept nogil:
    return try_local_read(<Handle*>handle)


cdef int64_t api_applied_index(tenure_fence* handle) noexcept nogil:
    return applied_index(<Handle*>handle)


cdef int64_t api_lease_remaining_ns(tenure_fence* handle) noexcept nogil:
    return lease_remaining_ns(<Handle*>handle)


cdef int64_t api_try_get(
        tenure_fence* handle, const char* key, size_t key_size, int64_t max_age_ns, char* buffer, size_t capacity
) noexcept nogil:
    return try_get(<Handle*>handle, key, key_size, max_age_ns, buffer, capacity)


cdef tenure_capi table
table.version = TENURE_CAPI_VERSION
table.size_bytes = sizeof(tenure_capi)
table.fence_from_object = api_from_object
table.fence_retain = api_retain
table.fence_release = api_release
table.fence_try_lease_read = api_try_lease_read
table.fence_applied_index = api_applied_index
table.fence_lease_remaining_ns = api_lease_remaining_ns
table.fence_try_get = api_try_get
table.fence_try_local_read = api_try_local_read

api = PyCapsule_New(&table, TENURE_CAPI_NAME, NULL)
