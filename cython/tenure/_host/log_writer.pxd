"""The log writer: the one thread of a host that waits for the disk."""

from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t
from libcpp.atomic cimport atomic

from tenure._core.vec cimport Vec
from tenure._core.wakeup cimport LoopWakeup
from tenure._host.worker cimport Worker
from tenure._raft.types cimport Entry, HardState, Snapshot
from tenure._storage.wal cimport Wal

cdef enum:
    MAX_JOBS = 4096     # under way at once, of all groups; so neither queue is ever full
    SPARED_JOBS = 1024  # reserved for jobs other than Readys

cdef struct WriteJob:
    uint32_t group
    uint64_t number             # of the Ready; acknowledged in this order within a group
    bint has_hard
    HardState hard
    Vec[Entry] entries
    Snapshot* snapshot          # installed in its own file before; null = none
    int32_t code                # StorageCode, filled in by the writer
    int64_t queued_ns           # CLOCK_MONOTONIC


cdef extern from "tenure/_host/log_writer.hpp" namespace "tenure" nogil:
    cdef cppclass Writer(Worker):
        atomic[uint64_t] batches
        atomic[uint64_t] jobs
        atomic[int64_t] busy_since_ns   # CLOCK_MONOTONIC when the running write began; 0 = idle
        atomic[int64_t] pinned_by       # the group that keeps the oldest of many segments, as 1 + its number; 0 = none does
        atomic[int32_t] idle_failure    # a StorageCode that the writer has found while it had no job to report it with
        void* wal               # Wal*; touched by the writer's thread only

    Writer* writer_new() noexcept
    void writer_free(Writer* writer) noexcept


cdef Writer* writer_start(Wal* wal, LoopWakeup* loop) noexcept nogil    # null without memory or thread; does not own `wal`
# Loop thread. Takes ownership of the job. False if too many are in flight: the caller keeps it and stops producing.
cdef bint writer_push(Writer* writer, WriteJob* job) noexcept nogil

# Whether there is room for a Ready's job and a few others.
cdef inline bint writer_has_capacity(const Writer* writer) noexcept nogil:
    return writer.in_flight < MAX_JOBS - SPARED_JOBS

cdef size_t writer_take_done(Writer* writer, WriteJob** jobs, size_t limit) noexcept nogil
cdef void write_job_free(WriteJob* job) noexcept nogil
# Writes what was pushed, ends the thread and joins it. Jobs done and not taken are freed.
cdef void writer_stop(Writer* writer) noexcept nogil
