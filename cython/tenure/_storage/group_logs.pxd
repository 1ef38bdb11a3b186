# Per-group log metadata: indexes and terms, without payloads. Used only by the log thread.

from libc.stdint cimport uint32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._raft.types cimport HardState, Snapshot

cdef struct TermRun:
    uint64_t first_index        # entries from here on, up to the next run, have this term
    uint64_t term

cdef struct GroupLog:
    uint32_t group
    bint has_hard_state
    bint hard_changed           # in the batch under construction
    HardState hard
    uint64_t durable_commit     # the commit index of the last hard state written with all preceding entries on disk
    Snapshot* snapshot          # null = none
    uint64_t last_index         # the snapshot's index if there are no entries
    Vec[TermRun] terms          # of the entries above the snapshot

cdef inline uint64_t group_base_index(const GroupLog* log) noexcept nogil:
    """The index after which the log starts."""
    return log.snapshot.index if log.snapshot != NULL else 0

# Looks up a group in the sorted array. Returns null if it is missing and `create` is false, or if out of memory.
cdef GroupLog* groups_find(Vec[GroupLog]* groups, uint32_t group, bint create) noexcept nogil
