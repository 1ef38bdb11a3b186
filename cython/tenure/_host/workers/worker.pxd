# A thread that does slow jobs for the loop and hands them back. The log writer and the snapshot thread are workers.

from libc.stdint cimport uint32_t
from libcpp.atomic cimport atomic

from tenure._core.compiled cimport LoopWakeup, Queue, Wakeup
from tenure._core.posix cimport pthread_t

cdef extern from "tenure/_host/workers/worker.hpp" namespace "tenure" nogil:
    cdef cppclass Worker:
        Queue todo              # the loop pushes, the worker pops
        Queue done              # the worker pushes, the loop pops
        Wakeup wakeup
        LoopWakeup* loop
        pthread_t thread
        size_t in_flight        # jobs that the loop has pushed and still expects back in `done`; loop thread only
        atomic[uint32_t] stopping
        atomic[uint32_t] awaits_descriptor  # the worker cannot go on until a file descriptor is free

ctypedef void* (*WorkerBody)(void* worker) noexcept nogil
ctypedef void (*FreeJob)(void* job) noexcept nogil
