"""A thread that does slow jobs for the loop and hands them back. The log writer and the snapshot thread are workers."""

from libc.stdint cimport uint32_t
from libcpp.atomic cimport atomic

from tenure._core.posix cimport pthread_t
from tenure._core.queue cimport Queue
from tenure._core.wakeup cimport LoopWakeup, Wakeup

cdef extern from "tenure/_host/workers/worker.hpp" namespace "tenure" nogil:
    cdef cppclass Worker:
        Queue todo              # the loop pushes, the worker pops
        Queue done              # the worker pushes, the loop pops
        Wakeup wakeup
        LoopWakeup* loop
        pthread_t thread
        size_t in_flight        # jobs that the loop has pushed and still expects back in `done`; loop thread only
        atomic[uint32_t] stopping

ctypedef void* (*WorkerBody)(void* worker) noexcept nogil
ctypedef void (*FreeJob)(void* job) noexcept nogil

# Opens the queues and starts the thread. Returns False if out of memory or threads; the queues are freed then.
cdef bint worker_start(
        Worker* worker, LoopWakeup* loop, const char* name, size_t max_todo, size_t max_done, WorkerBody body) noexcept nogil
cdef size_t worker_take_done(Worker* worker, void** jobs, size_t limit) noexcept nogil
# Asks the thread to end, joins it, and frees the queues with the jobs that are left in them.
cdef void worker_stop(Worker* worker, FreeJob free_job) noexcept nogil
