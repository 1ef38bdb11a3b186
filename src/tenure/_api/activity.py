"""`Activity`: counts cache, rate-limit, lock and turn events for a store's metrics, separately in each process.

The counters are thread-safe and lock-free, so interrupting an update cannot cause a deadlock. They restart at zero in a
forked child. A *role* is a lock used for leader election among processes.
"""

from weakref import WeakKeyDictionary

from tenure._api.codec import Tally
from tenure._process.forks import PerProcess
lazy from tenure._api.backend import Backend

MAX_COUNTER_VALUE = 2**62


class Activity:
    """The event counters of one backend in this process. The counters never decrease.

    Attributes:
        cache_outages: outages that caches have encountered.
        cache_failed_reads: cache reads that were treated as misses because of an outage.
        cache_failed_writes: cache writes that failed because of an outage.
        limit_refusals: requests that a rate limit has refused.
        lock_attempts: completed attempts to acquire a lock or role from the group.
        lock_wait_us: the total duration of those attempts.
        lock_timeouts: attempts that timed out because another client held the lock.
        locks_lost: locks and roles that were lost while the protected code was running.
        turns: turns that transactions have taken after conflicts.
        exclusive_turns: those of `turns` for which all writes had to wait.
        turn_wait_us: the total time that transactions have waited for turns.
        reported_limits: the rate limits whose refusals were already reported to the group, and when to clear that set.
    """

    def __init__(self) -> None:
        self.cache_outages = Tally()
        self.cache_failed_reads = Tally()
        self.cache_failed_writes = Tally()
        self.limit_refusals = Tally()
        self.lock_attempts = Tally()
        self.lock_wait_us = Tally()
        self.lock_timeouts = Tally()
        self.locks_lost = Tally()
        self.turns = Tally()
        self.exclusive_turns = Tally()
        self.turn_wait_us = Tally()
        self.reported_limits: tuple[set[object], float] = (set(), 0.0)


activities: PerProcess[WeakKeyDictionary[Backend, Activity]] = PerProcess(WeakKeyDictionary)


def activity_of(backend: Backend) -> Activity:
    """Return this process's counters for `backend`, creating them on first use."""
    by_backend = activities.get()
    return by_backend.get(backend) or by_backend.setdefault(backend, Activity())


def count(tally: Tally, amount: int = 1) -> None:
    """Add `amount` to a counter of `Activity`. An amount below 1 is ignored."""
    if amount > 0:
        tally.add(amount, MAX_COUNTER_VALUE)
