"""`NativeMachine`: carries a compiled state machine from Python, which creates it, to the host that runs it.

A subclass fills in `machine`. A host's constructor calls `take` to get ownership of the functions and their state. The
object may live on as the Python interface to that state, but it runs and releases nothing afterwards. Any Python thread may
use it. If two hosts try to take the same machine, only one gets it, with or without a GIL.
"""

cimport cython
from libc.string cimport memset


cdef class NativeMachine:

    def __dealloc__(self):
        cdef StateMachine machine = self.take()
        if machine.self != NULL:
            machine.release(machine.self)

    cdef bint is_taken(self) noexcept:
        return self.machine.self == NULL

    cdef StateMachine take(self):
        cdef StateMachine machine
        with cython.critical_section(self):
            machine = self.machine
            memset(&self.machine, 0, sizeof(StateMachine))
        return machine
