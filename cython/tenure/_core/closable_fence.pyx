"""`ClosableFence`: a view of a member's fence that one user can close without affecting the others."""

cimport cython
from libcpp.atomic cimport memory_order_relaxed

from tenure._core.fence cimport Fence


@cython.final
cdef class ClosableFence:
    """A fence that always fails once it is closed."""

    def __cinit__(self, Fence fence not None):
        self.fence = fence
        self.closed.store(False, memory_order_relaxed)        # relaxed: not shared yet

    def close(self):
        """Close the fence permanently. May be called repeatedly."""
        self.closed.store(True, memory_order_relaxed)         # relaxed: see `covers`
