# Declares `GroupCore`, Python's handle to one member.

from libc.stdint cimport int64_t, uint64_t

from tenure._core.compiled cimport AppliedIndex, Fence, Lease
from tenure._host.compiled cimport Host
from tenure._host.state.compiled cimport Member, Waiter


cdef class GroupCore:
    cdef Host* host
    cdef Member* member
    cdef object owner           # keeps the HostCore alive; None if this object is the HostCore
    cdef int pid
    cdef readonly Lease lease
    cdef readonly Lease grant
    cdef readonly AppliedIndex applied
    cdef readonly Fence fence

    cdef int check_fork(self) except -1
    cdef bint wait_for(self, Waiter* waiter, int64_t deadline_ns) except -1
    cdef Waiter* submit(
            self, int kind, bytes data, uint64_t argument, CompletionInbox inbox, uint64_t tag, Lease lease=*, bint wakes=*
    ) except NULL
