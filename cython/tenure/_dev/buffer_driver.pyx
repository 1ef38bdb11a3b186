"""Exposes `_net/buffer.pyx` to Python tests."""

cimport cython
from libc.string cimport memcpy

from tenure._net.compiled cimport (
    Buffer, buffer_commit, buffer_consume, buffer_front, buffer_release, buffer_reserve, buffer_size,
)


@cython.final
cdef class ByteBuffer:
    """Wraps a `Buffer`."""

    cdef Buffer c
    cdef readonly size_t limit

    def __cinit__(self, size_t limit):
        self.limit = limit

    def __dealloc__(self):
        buffer_release(&self.c)

    def append(self, bytes data not None) -> bool:
        """Append `data`, or return False and do nothing if it would exceed the limit."""
        cdef size_t count = <size_t>len(data)
        cdef char* into = buffer_reserve(&self.c, count, self.limit)
        if into == NULL:
            return False
        memcpy(into, <const char*>data, count)
        buffer_commit(&self.c, count)
        return True

    def consume(self, size_t count) -> bytes:
        """Take bytes from the front."""
        if count > buffer_size(&self.c):
            raise ValueError(f"only {buffer_size(&self.c)} bytes are there")
        taken = buffer_front(&self.c)[:count]
        buffer_consume(&self.c, count)
        return taken

    @property
    def capacity(self) -> int: return self.c.capacity

    def __len__(self) -> int:
        return <Py_ssize_t>buffer_size(&self.c)
