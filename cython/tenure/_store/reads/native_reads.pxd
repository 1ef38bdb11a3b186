"""Reads of keys for the C interface. See `native_reads.pyx`."""

from libc.stdint cimport int64_t

from tenure._core.read_source cimport ReadSource
from tenure._store.tree.node cimport Key
from tenure._store.views.attached cimport Reader


# Reads the newest state of a `View`, after the caller has checked that it may.
cdef int64_t read_newest(void* view, Key key, char* buffer, size_t capacity) noexcept nogil
# Lets the handles of `source` read the mapping of an attached process, or nothing.
cdef void point_at_reader(ReadSource source, Reader reader) noexcept
