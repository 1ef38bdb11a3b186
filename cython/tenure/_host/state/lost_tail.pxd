# Whether a member may start although its log ends before the mark (_storage/mark.pyx). Startup only.

from libc.stdint cimport uint64_t

from tenure._core.vec cimport Vec
from tenure._raft.types cimport Configuration
from tenure._storage.compiled cimport Directory, RecoveredGroup, Wal

cdef struct BaseConfiguration:
    # What the file `members` records: the configuration at `index`. It does not follow later changes.
    Configuration configuration
    uint64_t index

# An `AcceptLossCallback` (_storage/wal_state.pxd), whose context is a BaseConfiguration.
cdef bint can_accept_lost_tail(void* base, const Directory* directory, const Vec[RecoveredGroup]* groups) noexcept nogil
# Call when the log is open, and before its recovered entries are taken.
cdef bint starts_as_sole_voter(const Wal* wal, const BaseConfiguration* base) noexcept nogil
# Advances a sole voter's term past any terms that its log may have lost. Call after opening the log. Returns a StorageCode.
cdef int skip_lost_terms(Wal* wal, const BaseConfiguration* base) noexcept nogil
