# The queue of `_core/queue.pyx` for Python. The stress tests reach the queue itself through it.

from tenure._core.compiled cimport Queue


cdef class PointerQueue:
    cdef Queue* queue
