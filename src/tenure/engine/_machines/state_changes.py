"""Lets threads, greenlets and tasks wait for a state machine to change.

The apply thread calls `notify` after every batch. To keep that cheap, each event loop is woken once for all of its
waiting tasks, and not again until a task starts a new wait.
"""

import asyncio
import contextlib
lazy from collections.abc import Callable, Iterable

from tenure._process.loops import keep_open_in_children
from tenure._process.waiting import Notifier

MAX_SLEEP_S = 3600.0


class StateChanges:
    """Wakes waiters when the state changes. Thread-safe."""

    def __init__(self) -> None:
        self._thread_notifier = Notifier()
        # Each set is accessed only from its own event loop.
        self._tasks: dict[asyncio.AbstractEventLoop, set[asyncio.Future[None]]] = {}
        self._is_used = False

    def notify(self) -> None:
        """Wake all waiters, so that they recheck their conditions."""
        if not self._is_used:
            return
        self._thread_notifier.notify()
        for loop in list(self._tasks):
            with contextlib.suppress(KeyError, RuntimeError):  # the loop is closed, or another thread woke it
                loop.call_soon_threadsafe(wake, self._tasks.pop(loop))

    def wait(self, condition: Callable[[], object], timeout_s: float) -> None:
        """Block until `condition()` is true, or for at most `timeout_s`."""
        self._is_used = True
        self._thread_notifier.wait_for(condition, timeout_s)

    async def wait_async(self, condition: Callable[[], object], timeout_s: float) -> None:
        """Like `wait`, but may return before the condition is true."""
        self._is_used = True
        loop = asyncio.get_running_loop()
        keep_open_in_children(loop)
        woken, waiting = loop.create_future(), self._tasks.setdefault(loop, set())
        waiting.add(woken)
        timer = loop.call_later(min(timeout_s, MAX_SLEEP_S), wake, (woken,))
        try:
            if not condition():
                await woken
        finally:
            timer.cancel()
            waiting.discard(woken)
            if not waiting and self._tasks.get(loop) is waiting:  # do not keep a finished loop alive
                self._tasks.pop(loop, None)


def wake(futures: Iterable[asyncio.Future[None]]) -> None:
    for future in futures:
        if not future.done():
            future.set_result(None)
