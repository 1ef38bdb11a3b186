# Declares `PointerQueue`, so that stress tests can access its C queue.

from tenure._core.compiled cimport Queue


cdef class PointerQueue:
    cdef Queue* queue
