# What the log knows of each group while it runs: positions and terms, never payloads. The log's thread only.

from libc.stdint cimport uint32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._raft.types cimport HardState, Snapshot

cdef struct TermRun:
    uint64_t first_index        # entries from here on, up to the next run, have this term
    uint64_t term

cdef struct GroupLog:
    uint32_t group
    bint has_hard
    bint hard_changed           # in the batch under construction
    HardState hard
    uint64_t durable_commit     # of the last hard state that was written with all the entries before it
    Snapshot* snapshot          # null = none
    uint64_t last_index         # of the entries; the snapshot's where there are none
    Vec[TermRun] terms          # of the entries above the snapshot

cdef inline uint64_t group_base(const GroupLog* log) noexcept nogil:
    """The index after which the log starts."""
    return log.snapshot.index if log.snapshot != NULL else 0

# Sorted by group. Null: not there, or no memory to create it.
cdef GroupLog* groups_find(Vec[GroupLog]* groups, uint32_t group, bint create) noexcept nogil
