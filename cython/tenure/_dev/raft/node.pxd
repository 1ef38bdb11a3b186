"""Declares `RawNode`, one member of the Raft core as a Python object."""

from tenure._core.compiled cimport Lease
from tenure._raft.state cimport Raft
from tenure._raft.types cimport Message as CMessage, Ready as CReady


cdef class Message:
    cdef CMessage c                 # owned, with its entries and snapshot; never changed after construction

    @staticmethod
    cdef Message copy_of(const CMessage* source)


cdef class Ready:
    cdef CReady c                   # owned


cdef class RawNode:
    cdef Raft* raft                 # owned, from __cinit__ to __dealloc__
    cdef Lease lease_object         # the lease handed in, or None
    cdef readonly Lease grant
