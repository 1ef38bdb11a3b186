"""`LimitShortcut`: the fast path of `Limiter.decide_now`, compiled because it runs on every request to a service.

In the common case, the process already knows the limit's fixed window. The request is then either allowed within the
process's share of the limit, or rejected like an earlier one. Everything else falls back to the Python function, which also
handles the common case in installations without compiled modules. Thread-safe and lock-free.

A *window* is one period of a limit, for which the Raft group keeps a counter. A process's *share* is how many requests it
may allow before the group has counted them. Only calls with `exact=False` have one.
"""

cimport cython
from libc.stdint cimport int64_t
from libcpp.atomic cimport atomic

from tenure._core.compiled cimport clock_now_ns
from tenure._store.tree.compiled cimport Key
from tenure._store.views.compiled cimport try_parse_key

from datetime import timedelta

# Rate limits of at least this size take the Python path. Below it, sums of counts fit into 64 bits.
cdef object MAX_FAST_LIMIT = 2 ** 48
cdef object MIN_FAST_LIMIT = -MAX_FAST_LIMIT
cdef object duration = timedelta
cdef object new_tuple = tuple.__new__


@cython.final
cdef class Tally:
    """An atomic counter that only grows."""

    cdef atomic[int64_t] sum

    def __cinit__(self):
        self.sum.store(0)

    @property
    def total(self):
        """The sum so far."""
        return self.sum.load()

    def add(self, int64_t amount, int64_t ceiling):
        """Add a positive amount and return the new total. Returns 0 without adding if that would exceed `ceiling`."""
        return self.add_within_ceiling(amount, ceiling)

    cdef inline int64_t add_within_ceiling(self, int64_t amount, int64_t ceiling) noexcept nogil:
        cdef int64_t seen = self.sum.load()
        while seen <= ceiling - amount:
            if self.sum.compare_exchange_weak(seen, seen + amount):
                return seen + amount
        return 0


@cython.final
cdef class LimitShortcut:
    """Makes common rate-limit decisions without asking the group.

    The rules are in `_services/limits/limiter.py`. A background thread updates each window, so its fields must be read
    in the order that `_services/limits/windows.py` gives.
    """

    cdef dict windows
    cdef set unsent
    cdef Tally refusals
    cdef object decision, report, otherwise
    cdef int64_t shares
    cdef double fresh_s

    def __init__(
        self, dict windows not None, set unsent not None, Tally refusals not None, decision, tuple constants, report, otherwise
    ):
        self.windows = windows
        self.unsent = unsent
        self.refusals = refusals
        self.decision = decision
        self.shares, self.fresh_s = constants
        self.report = report
        self.otherwise = otherwise

    def decide_now(self, key, limit, per, cost, sliding, exact):
        """Decide a request as `Limiter.decide_now` does. Uncommon cases go to the Python fallback, `otherwise`."""
        cdef Key name
        if type(per) is duration:
            per = per.total_seconds()
        if (
            sliding is False and type(limit) is int and type(cost) is int and 0 < cost <= limit < MAX_FAST_LIMIT
            and (type(per) is int or type(per) is float) and try_parse_key(key, &name)
        ):
            window = self.windows.get((key if type(key) is bytes else name.bytes[:name.size], per, False))
            if window is None and exact is None:
                return None     # only the group can decide
            if window is not None and (decision := self.decide(window, limit, cost, exact)) is not None:
                return decision
        return self.otherwise(key, limit, per, cost, sliding, exact)

    cdef object decide(self, window, int64_t limit, int64_t cost, exact):
        """Count the request in `window`, and return the decision. In an uncommon case, return None and count nothing."""
        cdef double now = clock_now_ns() * 1e-9         # the same clock as `now_s` in `tenure._process.clock`
        cdef double end = window.end
        cdef Tally passed = <Tally?>window.passed
        cdef int64_t share, confirmed, available, total
        cdef bint is_running_out
        if not 0 < now < end:
            return None
        share = 0 if exact is None else limit // self.shares
        confirmed = window.confirmed
        others = window.others
        if not MIN_FAST_LIMIT < others < MAX_FAST_LIMIT:
            return None
        available = limit - <int64_t>others
        total = passed.add_within_ceiling(cost, min(available - 1, confirmed + share))
        if total == 0:
            total = passed.sum.load()
            available -= total
            # Do not refuse here while the group's counter still lacks requests that this process has allowed.
            if total > confirmed:
                return None
            if available < cost and window.has_refused and window.is_end_known and now - <double>window.seen_at <= self.fresh_s:
                self.refusals.sum.fetch_add(1)
                return new_tuple(self.decision, (False, max(0, available), end - now))
            return None
        is_running_out = total - confirmed - cost < share // 2 <= total - confirmed
        if is_running_out or window not in self.unsent:
            self.report(window, limit, is_running_out)
        return new_tuple(self.decision, (True, available - total, 0.0))
