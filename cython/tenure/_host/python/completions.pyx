"""Returns the outcomes of submissions to Python: singly to a waiting thread, or in batches to an asyncio loop."""

cimport cython
from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport uint64_t

from tenure._core.compiled cimport Queue, loop_wakeup_arm, loop_wakeup_drain, loop_wakeup_open, queue_open, queue_pop_batch
from tenure._host.state.compiled cimport Waiter, inbox_new, inbox_release, waiter_give_up, waiter_release

cdef enum:
    INBOX_CAPACITY = 65536


cdef void* pop_one(Queue* queue) noexcept:
    """Pop the queue's oldest item; null if the queue is empty. For one thread at a time."""
    cdef void* item = NULL
    return item if queue_pop_batch(queue, &item, 1) else NULL


cdef tuple take_outcome(Waiter* waiter):
    """Return the waiter's outcome as (code, index, term, leader, value), and release the caller's reference."""
    cdef object value = None
    try:
        if waiter.value != NULL:
            value = PyBytes_FromStringAndSize(waiter.value.bytes(), waiter.value.size)
        return waiter.code, waiter.index, waiter.term, waiter.leader, value
    finally:
        waiter_release(waiter)


@cython.final
cdef class CompletionInbox:
    """Collects the finished submissions of one asyncio loop, and signals them through one file descriptor.

    Any thread may add to the inbox; the asyncio loop's thread drains the inbox.
    """

    def __cinit__(self):
        self.inbox = inbox_new()
        if self.inbox == NULL or not queue_open(&self.inbox.queue, INBOX_CAPACITY) or loop_wakeup_open(&self.inbox.wakeup) != 0:
            raise MemoryError("out of memory or file descriptors while creating an inbox")
        loop_wakeup_arm(&self.inbox.wakeup)

    def __dealloc__(self):
        inbox_release(self.inbox)

    def fileno(self) -> int:
        return self.inbox.wakeup.descriptor

    @property
    def capacity(self) -> int:
        """The maximum number of pending submissions. Within this limit, every outcome fits into the inbox."""
        return INBOX_CAPACITY

    def drain(self, list finished not None) -> None:
        """Append (tag, outcome) to `finished` for every submission that has finished by now.

        No signal handler runs between taking an item from the queue and appending it, so Ctrl-C loses no outcome.
        """
        cdef void* item
        cdef Waiter* waiter
        cdef object tag
        loop_wakeup_drain(&self.inbox.wakeup)
        loop_wakeup_arm(&self.inbox.wakeup)  # arm before popping, so an item pushed later makes the descriptor readable
        while True:
            with cython.critical_section(self):
                item = pop_one(&self.inbox.queue)
            if item == NULL:
                return
            waiter = <Waiter*>item
            tag = <uint64_t>waiter.tag
            finished.append((tag, take_outcome(waiter)))


@cython.final
cdef class SubmissionHandle:
    """A handle with which a caller abandons a pending submission. A submission that has not started is cancelled."""

    def __dealloc__(self):
        waiter_release(self.waiter)

    def give_up(self) -> bool:
        """Stop waiting for the submission. Returns True if the submission had not started, and so never will."""
        return bool(waiter_give_up(self.waiter))
