# Keeps a sole voter from reusing a term that its log has lost. Startup only.

from libc.stdint cimport uint64_t

from tenure._raft.types cimport Configuration
from tenure._storage.compiled cimport Wal

cdef struct BaseConfiguration:
    # What the file `members` records: the configuration at `index`. It does not follow later changes.
    Configuration configuration
    uint64_t index

# Advances a sole voter's term past any terms that its log may have lost. Call after opening the log. Returns a StorageCode.
cdef int skip_lost_terms(Wal* wal, const BaseConfiguration* base) noexcept nogil
