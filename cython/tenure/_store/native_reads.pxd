"""Reads of keys for the C interface. See `native_reads.pyx`."""

from tenure._core.read_source cimport ReadSource
from tenure._store.attached cimport Reader


# Lets the handles of `source` read the mapping of an attached process, or nothing.
cdef void point_at_reader(ReadSource source, Reader reader) noexcept
