"""`Refresher`: keeps a copy as recent as the reads of this process need it, and no longer than they do."""

from __future__ import annotations

import asyncio
import contextlib
import math
from typing import TYPE_CHECKING

from tenure._process.background import background
from tenure._process.clock import now_s
from tenure.errors import Closed, TenureError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from tenure._store.copy_reads import CopyCell

__all__ = ["Refresher", "watched_age_s"]

LEASED_AGE_S = 1.0  # the age up to which a lease of a prefix holds
WATCHED_AGE_S = 1.0  # of a copy that is watched, by default
SHORTEST_S, LONGEST_S = 0.01, 86400.0  # between two polls
LINGER_POLLS, LINGER_S = 10, 10.0  # it goes on after the last read, for whichever is less
ATTEMPT_S = 5.0
CLOCK = 7 / 8  # an age allows for a slow clock


def watched_age_s(poll_interval_s: float) -> float:
    """The `max_age` that makes the copy poll at this interval; 0 stands for the default."""
    return 2 * poll_interval_s / CLOCK or WATCHED_AGE_S


def period_of(max_age_s: float, prefixes: int) -> float:
    """Two polls in each `max_age`; `math.inf` if no read needs any."""
    period_s = min(max_age_s, LEASED_AGE_S if prefixes else math.inf) * CLOCK / 2
    return max(period_s, SHORTEST_S) if period_s <= LONGEST_S + 1 else math.inf


class Refresher:
    """`notice` and `stop` are for any thread."""

    def __init__(self, cell: CopyCell, refresh: Callable[[int, float], Awaitable[object]]) -> None:
        """`refresh(prefixes, timeout_s)` fences the copy, and asks for the leases that have a bit."""
        self._cell, self._refresh = cell, refresh
        self._periods: dict[float, float] = {}  # until when each is wanted
        self._prefixes: dict[int, float] = {}  # the same by their numbers
        self._period_s, self._bits = math.inf, 0  # what the task is serving
        self._task: asyncio.Task[None] | None = None
        self._rest: asyncio.Future[None] | None = None
        self._is_stopped = False

    def notice(self) -> None:
        """A read has not found the copy recent enough, or may not the next time."""
        max_age_s, bits = self._cell.use.look()
        if bits & ~self._bits or period_of(max_age_s, bits) < self._period_s:
            background().post(self._wake)

    def stop(self) -> None:
        """End the task."""
        self._is_stopped = True
        if (task := self._task) is not None:
            background().post(task.cancel)

    def _wake(self) -> None:
        if self._task is None and not self._is_stopped:
            self._task = background().spawn(self._run())
        elif self._rest is not None and not self._rest.done():
            self._rest.set_result(None)

    def _take_marks(self) -> None:
        now, (max_age_s, bits) = now_s(), self._cell.use.take()
        for period_s in {period_of(max_age_s, 0), period_of(math.inf, bits)} - {math.inf}:
            self._periods[period_s] = now + max(min(LINGER_POLLS * period_s, LINGER_S), 2 * period_s)
        for number in range(bits.bit_length()):
            if bits >> number & 1:
                self._prefixes[number] = self._periods[period_of(math.inf, bits)]
        self._periods = {period_s: until for period_s, until in self._periods.items() if until > now}
        self._prefixes = {number: until for number, until in self._prefixes.items() if until > now}
        self._period_s, self._bits = min(self._periods, default=math.inf), sum(1 << one for one in self._prefixes)

    async def _run(self) -> None:
        asked_at = -math.inf
        try:
            while not self._is_stopped:
                self._take_marks()
                if self._period_s == math.inf:
                    return
                # Other calls and other processes refresh the copy, too. But they may not want this one's leases.
                since_s = now_s() - asked_at
                if self._has_leases():
                    since_s = min(since_s, self._cell.age_s * CLOCK)
                if since_s >= self._period_s:
                    asked_at = now_s()
                    with contextlib.suppress(TenureError):
                        await self._refresh_or_stop()
                else:
                    self._rest = asyncio.get_running_loop().create_future()
                    await asyncio.wait([self._rest], timeout=self._period_s - since_s)
        finally:
            self._task, self._period_s, self._bits = None, math.inf, 0

    def _has_leases(self) -> bool:
        return all(map(self._cell.has_lease, self._prefixes))

    async def _refresh_or_stop(self) -> None:
        try:
            await self._refresh(self._bits, ATTEMPT_S)
        except Closed:
            self._is_stopped = True
