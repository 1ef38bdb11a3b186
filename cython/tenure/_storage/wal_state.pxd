# The structs of the write-ahead log. Its functions are in `wal.pyx`, `wal_recovery.pyx` and `segment.pyx`.

from libc.stdint cimport uint32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._raft.types cimport Entry, HardState, Snapshot

cdef struct RecoveredGroup:
    uint32_t group
    HardState hard
    bint has_snapshot
    Snapshot snapshot           # entries start after it
    Vec[Entry] entries

cdef struct SegmentUse:
    uint32_t group
    uint64_t highest_index      # the group's highest index in this segment

cdef struct ClosedSegment:
    uint64_t sequence
    uint64_t file_bytes
    Vec[SegmentUse] uses

cdef struct Wal:
    # Private to wal.pyx, segment.pyx and wal_recovery.pyx. Offsets of the current segment: synced_offset <= tail <= capacity.
    Directory* directory
    uint64_t segment_bytes
    bint sync
    bint read_only                      # nothing is repaired
    StorageError error                  # code 0 until the log fails
    int fd                              # the current segment
    char path[512]
    uint64_t inode                      # 0 = not looked up yet
    uint64_t sequence
    uint64_t salt
    uint64_t capacity
    uint64_t tail                       # where the next batch goes
    uint64_t synced_offset              # everything below is durable
    uint64_t zeroed_offset              # blocks below this offset have been written at least once; >= tail if known
    uint64_t next_batch_number          # the next batch's number
    uint32_t previous_checksum    # the last header's checksum, which the next batch stores and uses to seed `body_checksum`
    Vec[GroupLog] groups
    Vec[ClosedSegment] closed_segments  # older segments that are still there, oldest first
    uint64_t oldest_needed              # the first segment that recovery needs
    Vec[char] batch                     # space for a BatchHeader, then records
    uint32_t record_count
    bint has_entries                    # a batch with entries may not use the reserve
    bint has_snapshots
    Vec[RecoveredGroup] recovered
    uint64_t torn_offset
    Mark mark
    bint has_vote                       # the batch changes a term, a vote or a promise bound, so its mark is synced
    uint64_t marked_batch               # the mark that recovery compares the log with; 0 = none
    StorageError tolerated_damage       # damage that recovery tolerated; code 0 = none
    uint64_t sync_count
    uint64_t bytes
