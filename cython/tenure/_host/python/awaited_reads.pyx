"""The common case of an awaited read without a lease: wait for one confirmation, and look into the replica.

This saves the coroutines of the backend, the coordinator and the engine, which cost more than the rest of the read. There are
no retries or new errors here. If anything goes wrong, the read starts again on the general path, with the time that is left.
"""

cimport cython
from cpython.exc cimport PyErr_SetObject
from cpython.object cimport PyObject, PyObject_CallMethodObjArgs
from libcpp.atomic cimport memory_order_relaxed

from tenure._core.compiled cimport ClosableFence, clock_monotonic_ns, cover_unless_closed, covers_all_keys
from tenure._host.compiled cimport SUBMIT_READ
from tenure._raft.types cimport OK

from collections import deque
from copy import copy

# A read that is out of time still gets this long on the general path, which knows how to explain a timeout.
cdef double LAST_ATTEMPT_S = 0.001
cdef object UNSETTLED = False  # the view must check for expired keys; casting the literal to a pointer would give NULL


cdef class DirectFence:
    """The base class of the ways to get a read confirmed."""

    cdef object view        # reflects every acknowledged write once the read is confirmed
    cdef object undecided   # what the view's methods return if the replica alone cannot answer
    cdef object note_miss
    cdef object timed_out   # the error of a joined fence that has timed out, or None
    cdef double default_timeout_s

    cdef bint is_usable(self, double deadline_s) except -1:
        raise NotImplementedError

    cdef Answer submit(self, double timeout_s):
        """Ask for a confirmation. Returns None if that is no longer possible."""
        raise NotImplementedError

    def read(self, timeout_s, str method, keys, otherwise, tuple arguments not None):
        """Return an awaitable for `view.method(keys, False)`, or None if the caller must take the general path.

        If `method` is None, the result is the view. `otherwise(*arguments, seconds_left)` is the general path, as a coroutine.
        """
        cdef double limit_s = self.default_timeout_s
        if timeout_s is not None:
            is_number = type(timeout_s) is float or (type(timeout_s) is int and timeout_s < MAX_FINITE_TIMEOUT_S)
            if not (is_number and timeout_s > 0):
                return None
            limit_s = timeout_s
        cdef double deadline_s = clock_monotonic_ns() / 1e9 + limit_s
        if not self.is_usable(deadline_s):
            return None
        cdef AwaitedRead read = AwaitedRead.__new__(AwaitedRead)
        read.fence, read.limit_s, read.deadline_s = self, limit_s, deadline_s
        read.method, read.keys, read.otherwise, read.arguments = method, keys, otherwise, arguments
        return read


@cython.final
cdef class MemberFence(DirectFence):
    """Has a member in this process confirm reads. Its `LoopInbox` lets them share requests. Thread-safe."""

    cdef Caller caller
    cdef ClosableFence fence

    def __init__(self, Caller caller not None, ClosableFence fence not None, view, undecided):
        self.caller, self.fence, self.view, self.undecided = caller, fence, view, undecided
        self.note_miss, self.default_timeout_s = caller.note_miss, caller.call_timeout_s

    cdef bint is_usable(self, double deadline_s) except -1:
        # relaxed: a read that begins after `close` has returned is already ordered after it
        return not (self.fence.closed.load(memory_order_relaxed) or covers_all_keys(cover_unless_closed(self.fence)))

    cdef Answer submit(self, double timeout_s):
        return self.caller.submit(<int>SUBMIT_READ, None, 0, min(timeout_s, self.caller.attempt_s))


@cython.final
cdef class JoinableFence(DirectFence):
    """A fence that a task is about to begin. Until `close`, other tasks of its event loop can join it.

    The task must call `close` before it begins, so that the fence follows the start of every read that relies on it (rule 25 in
    docs/internals/lease-safety.md). It must call `finish` afterwards, whatever happens. The other tasks need no timer, since a
    read joins only if the fence ends before the read's own deadline.
    """

    cdef object loop, running_loop
    cdef object joined      # a deque of answers
    cdef double deadline_s
    cdef bint is_closed

    def __init__(self, double timeout_s, double default_timeout_s, note_miss, undecided):
        from asyncio import get_running_loop

        self.running_loop, self.loop, self.joined = get_running_loop, get_running_loop(), deque()
        self.deadline_s = clock_monotonic_ns() / 1e9 + timeout_s
        self.default_timeout_s, self.note_miss, self.undecided = default_timeout_s, note_miss, undecided

    cdef bint is_usable(self, double deadline_s) except -1:
        return self.running_loop() is self.loop and not self.is_closed and self.deadline_s <= deadline_s

    cdef Answer submit(self, double timeout_s):
        if self.is_closed:
            return None
        cdef Answer answer = Answer.__new__(Answer)
        answer.loop = self.loop
        self.joined.append(answer)
        return answer

    def close(self):
        """Let no more reads join."""
        self.is_closed = True

    def finish(self, view, timed_out):
        """Resume the reads that have joined. If `view` is None, the fence has failed, and each goes on by itself.

        If it has failed with the error `timed_out`, reads that are out of time raise that, since another
        attempt would make them late.
        """
        cdef tuple outcome = None if view is None else (<int>OK,)
        cdef list waiting = [answer for answer in self.joined if (<Answer>answer).finish(outcome)]
        self.is_closed, self.view, self.timed_out, self.joined = True, view, timed_out, deque(waiting)
        try:
            self.deliver_soon()
        except BaseException:  # such as Ctrl-C; nothing else would resume those tasks
            self.deliver_soon()
            raise

    cdef int deliver_soon(self) except -1:
        if self.joined and not self.loop.is_closed():
            self.loop.call_soon(self.deliver)
        return 0

    def deliver(self):
        """Resume the tasks. One of them may raise KeyboardInterrupt or run the loop recursively, so come back later too."""
        self.deliver_soon()
        resume_all(self.loop, self.joined)


@cython.final
cdef class AwaitedRead:
    """A read that asks for its confirmation when it is awaited. `AwaitedCall` explains why this is not a coroutine."""

    cdef DirectFence fence
    cdef double limit_s, deadline_s
    cdef object method, keys, otherwise
    cdef tuple arguments
    cdef Answer answer  # None until the read is submitted
    cdef object rest    # the general path's coroutine, once the read has moved there

    def __await__(self):
        return self

    def __iter__(self):
        return self

    def __next__(self):
        if self.rest is not None:
            return self.rest.send(None)
        if self.answer is None:
            self.answer = self.fence.submit(self.limit_s)
            if self.answer is not None:
                self.answer._asyncio_future_blocking = True
                return self.answer
        else:
            check_answered(self.answer)
            if self.answer.outcome is not None and <int>self.answer.outcome[0] == OK:
                result = self.fence.view
                if self.method is not None:
                    result = PyObject_CallMethodObjArgs(result, self.method, <PyObject*>self.keys, <PyObject*>UNSETTLED, NULL)
                if result is not self.fence.undecided:
                    self.fence.note_miss()
                    PyErr_SetObject(StopIteration, result)  # see `AwaitedCall`; no result is a tuple or an exception
                    raise StopIteration
        cdef double left_s = self.deadline_s - clock_monotonic_ns() / 1e9
        if left_s <= 0 and self.fence.timed_out is not None:
            raise copy(self.fence.timed_out)
        self.rest = self.otherwise(*self.arguments, max(left_s, LAST_ATTEMPT_S))
        return self.rest.send(None)

    def send(self, value):
        return next(self)

    def throw(self, kind, *details):
        if self.rest is not None:
            return self.rest.throw(kind, *details)
        raise details[0] if details and isinstance(details[0], BaseException) else kind

    def close(self):
        if self.rest is not None:
            self.rest.close()
