"""The objects that return the outcomes of submissions to Python.

A *submission* is a request to the host's loop. A *waiter* is the reference-counted object that carries its outcome.
"""

from tenure._core.queue cimport Queue
from tenure._host.state.waiter cimport Inbox, Waiter


cdef class CompletionInbox:
    cdef Inbox* inbox           # this object owns one reference to the inbox; the pointer is set only once


cdef class SubmissionHandle:
    cdef Waiter* waiter         # this object owns one reference to the waiter; the pointer is set only once


# Returns the waiter's outcome as (code, index, term, leader, value), and releases the caller's reference to the waiter.
cdef tuple take_outcome(Waiter* waiter)
# Pops the queue's oldest item; null if the queue is empty. For one thread at a time.
cdef void* popped(Queue* queue) noexcept
