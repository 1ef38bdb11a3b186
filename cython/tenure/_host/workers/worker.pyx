"""Starts and stops a worker thread of the host, and takes its finished jobs."""

from libcpp.atomic cimport memory_order_release

from tenure._core.compiled cimport LoopWakeup, queue_free, queue_open, queue_pop_batch, wakeup_notify
from tenure._core.posix cimport pthread_join, thread_start


cdef bint worker_start(
        Worker* worker, LoopWakeup* loop, const char* name, size_t max_todo, size_t max_done, WorkerBody body) noexcept nogil:
    """Opens the queues and starts the thread. If out of memory or threads, frees the queues and returns False."""
    worker.loop = loop
    if queue_open(&worker.todo, max_todo) and queue_open(&worker.done, max_done):
        if thread_start(&worker.thread, name, 0, body, worker) == 0:
            return True
    queue_free(&worker.todo)
    queue_free(&worker.done)
    return False


cdef size_t worker_take_done(Worker* worker, void** jobs, size_t limit) noexcept nogil:
    cdef size_t count = queue_pop_batch(&worker.done, jobs, limit)
    worker.in_flight -= count
    return count


cdef void worker_stop(Worker* worker, FreeJob free_job) noexcept nogil:
    """Asks the thread to end, joins it, and frees the queues with the jobs that are left in them."""
    cdef void* job
    # release: pairs with the worker's acquire load of `stopping`, after which it sees all jobs that were pushed before
    worker.stopping.store(1, memory_order_release)
    wakeup_notify(&worker.wakeup)
    pthread_join(worker.thread, NULL)
    while queue_pop_batch(&worker.todo, &job, 1) or queue_pop_batch(&worker.done, &job, 1):
        free_job(job)
    queue_free(&worker.todo)
    queue_free(&worker.done)
