"""`Silence`: measures how long an event loop has waited in vain for a reply from the group.

A loop that is blocked can neither send requests nor read replies, so the time that passes meanwhile says nothing about
the group. A timer therefore ticks while anyone is waiting, and a late tick counts as two ticks at most. However busy
the loop is, it gets `TICKS / 2` iterations to hear from the group, and a wait in an outage still ends.

Starting and cancelling a timer is a large part of a request's cost. So the timer keeps running after the last wait, and
stops at the first tick at which nobody is waiting.
"""

from contextvars import Context
from itertools import takewhile
lazy import asyncio
lazy from collections.abc import Callable

from tenure._process.clock import now_s

TICKS = 20  # per `limit_s`


class Silence:
    """Ends the waits for which the group has been silent for `limit_s`. Use it only on the thread of `loop`."""

    def __init__(self, loop: asyncio.AbstractEventLoop, limit_s: float) -> None:
        self._loop, self.limit_s, self._tick_s = loop, limit_s, limit_s / TICKS
        self._ticked_at = now_s()
        # Timers are numbered instead of kept, since a reference to one would keep a closed loop alive in a cycle.
        self._timer_number, self._is_ticking = 0, False
        # These times are readings of `_listened_s`:
        self._last_tick = self._last_reply = 0.0
        self._waits: dict[Callable[[], object], float] = {}  # when each began, oldest first

    def watch(self, give_up: Callable[[], object]) -> None:
        """Call `give_up` once the group has been silent for `limit_s`, counted from now."""
        # A timer that is overdue may be gone, if a signal has interrupted `_tick`.
        if not self._is_ticking or (not self._waits and now_s() - self._ticked_at > self._tick_s):
            self._advance()
        self._waits[give_up] = self._listened_s()

    def forget(self, give_up: Callable[[], object]) -> None:
        """Undo `watch`, unless `give_up` has already been called."""
        self._waits.pop(give_up, None)

    def note_reply(self) -> None:
        """Renew all waits, because the group has answered a request."""
        self._last_reply = self._listened_s()

    def _listened_s(self) -> float:
        return self._last_tick + min(now_s() - self._ticked_at, 2 * self._tick_s)

    def _advance(self) -> None:
        # The timer serves many requests, so it must not keep the context of the first one alive.
        self._loop.call_later(self._tick_s, self._tick, self._timer_number + 1, context=Context())
        self._timer_number, self._is_ticking = self._timer_number + 1, True
        self._last_tick, self._ticked_at = self._listened_s(), now_s()

    def _tick(self, timer_number: int) -> None:
        if timer_number != self._timer_number:
            return
        if not self._waits:
            self._is_ticking = False
            return
        self._advance()
        if self._last_reply <= (overdue := self._last_tick - self.limit_s):
            for give_up, _ in list(takewhile(lambda wait: wait[1] <= overdue, self._waits.items())):
                give_up()
                self.forget(give_up)
