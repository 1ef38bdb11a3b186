"""`LimitShortcut`: the usual case of `Limiter.decide_now`, compiled, since every request of a service pays for it.

In that case a request passes, and only the window's count changes: the window is queued already, and its share is not
running out. Everything else goes to the function in Python, which alone serves installations without compiled modules.
Any thread.
"""

cimport cython
from libc.stdint cimport int64_t

cdef object LARGEST = 2 ** 62

cdef object new_tuple = tuple.__new__


@cython.final
cdef class LimitShortcut:
    """See `tenure._api.services.limits` for the windows, their lock and the rules."""

    cdef dict windows
    cdef object acquire, release, clock, decision, otherwise
    cdef int64_t shares

    def __init__(self, dict windows not None, lock, clock, decision, int64_t shares, otherwise):
        self.windows = windows
        self.acquire = lock.acquire
        self.release = lock.release
        self.clock = clock
        self.decision = decision
        self.shares = shares
        self.otherwise = otherwise

    def decide_now(self, key, limit, per):
        """As `Limiter.decide_now`."""
        cdef int64_t remaining = 0
        if type(limit) is int and 0 < limit < LARGEST and (type(per) is int or type(per) is float):
            if type(key) is bytes:
                remaining = self.count((key, per), limit)
            elif type(key) is str and key.isascii():
                remaining = self.count(((<str>key).encode("ascii"), per), limit)
        if remaining:
            return new_tuple(self.decision, (True, remaining, 0.0))
        return self.otherwise(key, limit, per)

    cdef int64_t count(self, tuple name, int64_t limit) except -1:
        """Count a request, and return how many more may pass. Returns 0 without counting if it is not the usual case."""
        cdef int64_t ahead, count, share = limit // self.shares
        self.acquire()
        try:
            window = self.windows.get(name)
            if window is None:
                return 0
            ahead = <int64_t>window.unconfirmed + 1
            count = window.count
            if ahead == 1 or ahead == share // 2 or ahead > share or not 0 <= count < limit - ahead:
                return 0
            if <double>window.end <= <double>self.clock():
                return 0
            window.unconfirmed = ahead
            return limit - count - ahead
        finally:
            self.release()
