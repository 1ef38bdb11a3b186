"""The objects that return the outcomes of submissions to Python."""

from tenure._core.queue cimport Queue
from tenure._host.waiter cimport Inbox, Waiter


cdef class CompletionInbox:
    cdef Inbox* inbox           # one reference, set once


cdef class Claim:
    cdef Waiter* waiter         # one reference, set once


cdef int check_signals(Waiter* waiter) except -1
# (code, index, term, leader, value); gives up the caller's reference.
cdef tuple take_outcome(Waiter* waiter)
# The oldest item, or null. For one thread at a time.
cdef void* popped(Queue* queue) noexcept
