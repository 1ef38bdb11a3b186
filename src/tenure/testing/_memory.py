"""`MemoryBackend`: the compiled store without a log, a thread or a socket, on a clock that a test can move.

The caller's thread evaluates and commits each request under one lock. A request that waits for a lock stays in the
store's own queue, and its caller polls. The group's time only advances; the date is the wall clock plus a shift.
"""

from __future__ import annotations

import asyncio
import itertools
import math
import threading
import time
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from tenure._api.backend import Backend
from tenure._api.codec import encode
from tenure._api.commands import outcome
from tenure._core.clock import now_ns
from tenure._process import clock
from tenure._process.forks import PerProcess
from tenure._store.driver import KINDS
from tenure._store.host_by_hand import HostByHand
from tenure._store.machine import KeyValueMachine
from tenure.config import Config
from tenure.errors import Timeout

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from tenure._store.reading import View

__all__ = ["MemoryBackend"]

POLL_S = 0.002
OUTAGE = "the group is unavailable, as this test has asked"


class Group:
    """The store of one process. Any thread."""

    def __init__(self) -> None:
        self.machine = KeyValueMachine()
        self.answers: dict[int, bytes] = {}
        self._host = HostByHand(self.machine)
        self._host.set_limit(Config().max_unit_bytes)
        self._host.agree(KINDS)
        self._lock = threading.RLock()
        self._tickets = itertools.count(1)
        self._waiting: dict[int, bytes] = {}
        self._ahead_ns = time.time_ns() - now_ns()
        self._host.set_clock(self._ahead_ns)

    def advance(self, by_ms: int) -> None:
        with self._lock:
            self._ahead_ns += by_ms * 1_000_000
            self._host.set_clock(self._ahead_ns)
            self.catch_up()

    def catch_up(self) -> None:
        """Remove what has expired, and answer the requests whose wait has ended."""
        with self._lock:
            self._host.collect(now_ms := self._now_ms())
            while ticket := self._host.woken(now_ms):
                self._evaluate(ticket)

    @contextmanager
    def asking(self, request: bytes) -> Iterator[int]:
        """Yield the ticket under which `answers` has the answer, now or later."""
        ticket = next(self._tickets)
        try:
            with self._lock:
                self._waiting[ticket] = request
                self._evaluate(ticket)
                self.catch_up()
            yield ticket
        finally:
            with self._lock:
                self.answers.pop(ticket, None)
                if self._waiting.pop(ticket, None) is not None:
                    self._host.forget(ticket)

    def _evaluate(self, ticket: int) -> None:
        answer = self._host.offer(ticket, self._waiting[ticket], self._now_ms())
        self._host.commit()
        if answer is not None:
            self._host.forget(ticket)
            del self._waiting[ticket]
            self.answers[ticket] = answer

    def _now_ms(self) -> int:
        return (now_ns() + self._ahead_ns) // 1_000_000


class MemoryBackend(Backend):
    """It is never closed. A forked child begins with an empty store.

    Attributes:
        outages: while above 0, calls raise `Timeout` at once, and take no effect.
    """

    def __init__(self) -> None:
        self.group = PerProcess(Group).get
        self.outages = 0

    def check(self) -> None:
        """See `Backend`."""

    def close(self, *, graceful: bool = True, timeout: float | None = None) -> None:
        """See `Backend`."""

    def diagnosis(self) -> str:
        """See `Backend`."""
        return f"; {OUTAGE}" if self.outages else ""

    def _reached(self) -> Group:
        if self.outages:
            raise Timeout(OUTAGE)
        return self.group()

    def _pauses(self, group: Group, ticket: int, timeout_s: float | None) -> Iterator[float]:
        deadline = clock.now_s() + (math.inf if timeout_s is None else timeout_s)
        while ticket not in group.answers:
            if clock.now_s() > deadline:
                raise Timeout("the request has waited for too long")
            yield POLL_S
            group.catch_up()

    def send(self, request: bytes, timeout_s: float | None) -> bytes:
        """See `Backend`."""
        group = self._reached()
        with group.asking(request) as ticket:
            for pause_s in self._pauses(group, ticket, timeout_s):
                time.sleep(pause_s)
            return group.answers[ticket]

    async def send_async(self, request: bytes, timeout_s: float | None) -> bytes:
        """See `Backend`. It always suspends, as a real write does: tests should meet the races of their tasks."""
        await asyncio.sleep(0)
        group = self._reached()
        with group.asking(request) as ticket:
            for pause_s in self._pauses(group, ticket, timeout_s):
                await asyncio.sleep(pause_s)
            return group.answers[ticket]

    def query(self, command: Sequence[bytes], timeout_s: float | None) -> Any:
        """See `Backend`."""
        return outcome(self.send(encode(command), timeout_s))

    async def query_async(self, command: Sequence[bytes], timeout_s: float | None) -> Any:
        """See `Backend`."""
        return self.query(command, timeout_s)

    def fence(self, deadline: float | None) -> View:
        """See `Backend`."""
        group = self._reached()
        group.catch_up()
        return group.machine.view

    async def fence_async(self, deadline: float | None) -> View:
        """See `Backend`."""
        return self.fence(deadline)

    def view(self, *, leased: bool = False) -> View | None:
        """See `Backend`."""
        if not leased:
            return self.group().machine.view
        return None if self.outages else self.fence(None)

    def date_ms(self) -> int:
        """See `Backend`."""
        return clock.wall_ms()

    async def date_ms_async(self) -> int:
        """See `Backend`."""
        return clock.wall_ms()
