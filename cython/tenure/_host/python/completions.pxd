# The objects that return the outcomes of submissions to Python.

from tenure._host.state.compiled cimport Inbox, Waiter


cdef class CompletionInbox:
    cdef Inbox* inbox           # this object owns one reference to the inbox; the pointer is set only once


cdef class SubmissionHandle:
    cdef Waiter* waiter         # this object owns one reference to the waiter; the pointer is set only once
