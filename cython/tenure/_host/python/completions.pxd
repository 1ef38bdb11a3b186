"""The objects that return the outcomes of submissions to Python."""

from tenure._core.queue cimport Queue
from tenure._host.waiter cimport Inbox, Waiter


cdef class CompletionInbox:
    cdef Inbox* inbox           # owns one reference; set once


cdef class Claim:
    cdef Waiter* waiter         # owns one reference; set once


cdef int check_signals(Waiter* waiter) except -1
# Returns the waiter's outcome as (code, index, term, leader, value), and releases the caller's reference to the waiter.
cdef tuple take_outcome(Waiter* waiter)
# Pops the queue's oldest item; null if the queue is empty. For one thread at a time.
cdef void* popped(Queue* queue) noexcept
