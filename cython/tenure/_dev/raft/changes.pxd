"""Declares the Python view of membership changes, for tests."""

from libc.stdint cimport uint64_t

from tenure._core.vec cimport Vec
from tenure._raft.compiled cimport ChangeResult
from tenure._raft.state cimport Progress
from tenure._raft.types cimport ConfChange, Configuration

# Fills `into` from Python values. Its contexts point into the returned list, which must outlive `into`.
cdef list fill_change(ConfChange* into, object changes, str transition, bint v1)
cdef object change_error(int code)


cdef class Changer:
    cdef Configuration configuration
    cdef Vec[Progress] progress         # owned
    cdef int switch(self, int code, const ChangeResult* to, uint64_t last_index) except -1
