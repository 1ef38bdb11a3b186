"""`Refresher`: polls PostgreSQL in the background, to keep the local copy as fresh as recent reads require.

Reads record their requirements in a shared `CopyCell`: how stale the copy may be (`max_age`), and which key prefixes
they want read leases for (see `leases.py`). Polling stops soon after the last such read.
"""

import asyncio
import math
lazy from collections.abc import Awaitable, Callable

from tenure._api import problems
from tenure._process.background import background
from tenure._process.clock import now_s
from tenure._process.restarts import Supervisor
from tenure.errors import Closed, TenureError
lazy from tenure._store.reads.copy_reads import CopyCell

LEASE_DURATION_S = 1.0  # the length of a prefix's read lease
WATCH_MAX_AGE_S = 1.0  # the default `max_age` of a copy that has watchers
SHORTEST_S, LONGEST_S = 0.01, 86_400.0  # bounds of the poll period
LINGER_POLLS, LINGER_S = 10, 10.0  # polling stops this many polls or seconds after the last read, whichever is first
REFRESH_TIMEOUT_S = 5.0
RETRY_S = 1.0  # the longest delay after a failed poll
MIN_CLOCK_RATE = 7 / 8  # safety factor for `max_age`, in case this machine's clock runs slow


def watched_age_s(poll_interval_s: float) -> float:
    """Return the `max_age` that results in this poll interval. An interval of 0 selects the default."""
    return 2 * poll_interval_s / MIN_CLOCK_RATE or WATCH_MAX_AGE_S


def poll_period_s(max_age_s: float, prefixes: int) -> float:
    """Return the poll period: about half of `max_age_s`, capped at half a lease if `prefixes` is nonzero.

    The result is `math.inf` if no polling is needed.
    """
    period_s = min(max_age_s, LEASE_DURATION_S if prefixes else math.inf) * MIN_CLOCK_RATE / 2
    return max(period_s, SHORTEST_S) if period_s <= LONGEST_S + 1 else math.inf


class Refresher:
    """Runs the polling task on the background thread. Any thread may call `notice` and `stop`."""

    def __init__(self, cell: CopyCell, refresh: Callable[[int, float], Awaitable[object]]) -> None:
        """Each poll calls `refresh(prefix_mask, timeout_s)`, which must update the copy and request read leases."""
        self._cell, self._refresh = cell, refresh
        self._periods: dict[float, float] = {}  # poll period -> time until which it is needed
        self._prefixes: dict[int, float] = {}  # prefix index -> time until which its lease is wanted
        self._period_s, self._bits = math.inf, 0  # the task's current period and prefix mask
        self._task: asyncio.Task[None] | None = None
        self._wakeup: asyncio.Future[None] | None = None
        self._is_stopped = False

    def notice(self) -> None:
        """Wake the polling task if reads now need a fresher copy or more leases."""
        max_age_s, bits = self._cell.use.look()
        if bits & ~self._bits or poll_period_s(max_age_s, bits) < self._period_s:
            background().post(self._wake)

    def stop(self) -> None:
        """Stop polling permanently."""
        self._is_stopped = True
        if (task := self._task) is not None:
            background().post(task.cancel)

    def _wake(self) -> None:
        if self._task is None and not self._is_stopped:
            self._task = background().spawn(self._run())
        elif self._wakeup is not None and not self._wakeup.done():
            self._wakeup.set_result(None)

    def _collect_demand(self) -> None:
        now, (max_age_s, bits) = now_s(), self._cell.use.take()
        for period_s in {poll_period_s(max_age_s, 0), poll_period_s(math.inf, bits)} - {math.inf}:
            self._periods[period_s] = now + max(min(LINGER_POLLS * period_s, LINGER_S), 2 * period_s)
        for number in range(bits.bit_length()):
            if bits >> number & 1:
                self._prefixes[number] = self._periods[poll_period_s(math.inf, bits)]
        self._periods = {period_s: until for period_s, until in self._periods.items() if until > now}
        self._prefixes = {number: until for number, until in self._prefixes.items() if until > now}
        self._period_s, self._bits = min(self._periods, default=math.inf), sum(1 << index for index in self._prefixes)

    async def _run(self) -> None:
        try:
            await Supervisor("refreshing the local copy", log=problems.log_restart).run_async(self._poll_on_demand)
        finally:
            self._task, self._period_s, self._bits = None, math.inf, 0

    async def _poll_on_demand(self) -> None:
        asked_at, has_failed = -math.inf, False
        while not self._is_stopped:
            self._collect_demand()
            if self._period_s == math.inf:
                return
            # Refreshes by other callers count as polls, but only if they obtained the leases that we need.
            since_s = now_s() - asked_at
            if self._has_leases():
                has_failed &= self._cell.age_s > since_s
                since_s = min(since_s, self._cell.age_s * MIN_CLOCK_RATE)
            period_s = min(self._period_s, RETRY_S) if has_failed else self._period_s
            if since_s >= period_s:
                asked_at = now_s()
                has_failed = not await self._poll()
            else:
                self._wakeup = asyncio.get_running_loop().create_future()
                await asyncio.wait([self._wakeup], timeout=period_s - since_s)

    def _has_leases(self) -> bool:
        return all(map(self._cell.has_lease, self._prefixes))

    async def _poll(self) -> bool:
        """Refresh the copy, and return whether that succeeded. Polling stops if the store is closed."""
        try:
            await self._refresh(self._bits, REFRESH_TIMEOUT_S)
        except TenureError as error:
            self._is_stopped |= isinstance(error, Closed)
            return False
        return True
