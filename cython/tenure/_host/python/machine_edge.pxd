# Declares `MachineEdge`, which connects a host to the thread of a Python state machine.

from libc.stdint cimport uint32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._host.compiled cimport Submission
from tenure._host.state.compiled cimport ApplyBatch
from tenure._storage.compiled cimport Directory, SnapshotSource


cdef class SnapshotPieces:
    cdef SnapshotSource* source     # the open file; null once it was read to its end
    cdef Vec[char] chunk
    cdef size_t at                  # the offset in `chunk` of the next unread byte

    cdef bytes take(self, uint64_t size)


cdef class MachineEdge:
    cdef HostCore core
    cdef Directory directory        # a copy of the host's `Directory`, because the host frees the original when it stops
    cdef readonly uint64_t first_index  # the index of the snapshot that the member starts from; 0 = none
    cdef uint64_t first_term
    cdef readonly uint64_t last_index   # the log's last index at startup; 0 = no entry and no snapshot
    # The generation of the batch that `next_work` returned last. Each restore of a snapshot begins a new generation.
    cdef uint32_t generation
    cdef ApplyBatch* ahead          # a batch that was popped from the queue, but not returned by `next_work` yet
    cdef bint raised                # the machine raised an exception, so this generation's remaining batches are dropped

    cdef ApplyBatch* pop(self) noexcept
    cdef int gather(self, ApplyBatch* batch, list entries, size_t enough) except -1
    cdef Submission* prepare(self, int kind, uint64_t argument) except NULL
    cdef int submit(self, Submission* submission) except -1
