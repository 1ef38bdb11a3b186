"""Reads of keys for the C interface. See `native_reads.pyx`.

TENURE_ASK tells the C caller that local memory cannot answer the read. An *attached* process maps the store of a member in
another process.
"""

from libc.stdint cimport int64_t

from tenure._core.read_source cimport ReadSource
from tenure._store.tree.node cimport Key
from tenure._store.views.attached cimport AttachedReader


# Copies a key's value from the newest state of a `View` into `buffer`, if it fits. Returns the value's size,
# TENURE_MISSING or TENURE_ASK. The caller must have checked the lease or the state's age.
cdef int64_t read_newest(void* view, Key key, char* buffer, size_t capacity) noexcept nogil
# Makes the C handles of `source` read through `reader`, this process's mapping of another process's store. If `reader`
# is None, they read nothing.
cdef void point_at_reader(ReadSource source, AttachedReader reader) noexcept
