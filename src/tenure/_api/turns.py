"""Turns: the local locks on which a process's transactions queue after a conflict, instead of racing again.

A turn only saves attempts, so a transaction is correct without one. The holder runs the user's function, which may wait
for something that a queued caller has, such as a lock. So the queue stops waiting for a holder that has stalled.
"""

import asyncio
import math
import threading
from weakref import WeakValueDictionary
lazy from collections.abc import Awaitable

from tenure._api.commands import seconds_until
from tenure._process.clock import now_s
from tenure._process.forks import PerProcess

TURN_COUNT = 64
STALL_S = 2.0  # a holder has stalled if one of its attempts takes this long


class ThreadTurn:
    """A turn for threads. It is reentrant, since a transaction's function may run another transaction."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._stalls_at = 0.0

    def wait(self, deadline: float | None) -> bool:
        """Wait for the turn. Returns False without it, if its holder stalls or `deadline` passes."""
        limit = math.inf if deadline is None else deadline
        while not self._lock.acquire(timeout=max(min(self._stalls_at, limit) - now_s(), 0.0)):
            if min(self._stalls_at, limit) <= now_s():
                return False
        self.report_progress()
        return True

    def report_progress(self) -> None:
        """Record that the holder begins an attempt."""
        self._stalls_at = now_s() + STALL_S

    def release(self) -> None:
        """Release the turn, if this thread has it."""
        try:
            self._lock.release()
        except RuntimeError:
            pass


class TaskTurn:
    """A turn for the tasks of one event loop.

    Attributes:
        is_abandoned: whether a holder has stalled. All waiters then go without the turn, and a new turn replaces it.
    """

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        self.is_abandoned = False

    async def wait(self, deadline: float | None) -> bool:
        """Wait for the turn. Returns False without it, if its holder stalls or `deadline` passes."""
        try:
            async with asyncio.timeout(seconds_until(deadline)):
                await self._lock.acquire()
        except TimeoutError:
            return False
        if self.is_abandoned:
            self._lock.release()
        return not self.is_abandoned

    async def supervise[T](self, user_code: Awaitable[T]) -> T:
        """Await the holder's function, and abandon the turn if the function stalls."""
        timer = asyncio.get_running_loop().call_later(STALL_S, self._abandon)
        try:
            return await user_code
        finally:
            timer.cancel()

    def _abandon(self) -> None:
        self.release()
        self.is_abandoned = True

    def release(self) -> None:
        """Release the turn. Only the holder may call this."""
        if not self.is_abandoned:
            self._lock.release()


class Turns:
    """The turns of one store. The hash of the conflicting key selects a turn."""

    def __init__(self) -> None:
        self._for_threads = PerProcess(lambda: tuple(ThreadTurn() for _ in range(TURN_COUNT)))
        # Keyed by (loop id, number). The references are weak, because an unused turn would keep its event loop alive.
        self._for_tasks: WeakValueDictionary[tuple[int, int], TaskTurn] = WeakValueDictionary()

    def for_thread(self, key: bytes | None) -> ThreadTurn:
        """Return the turn for threads that conflicted on `key`."""
        return self._for_threads.get()[hash(key) % TURN_COUNT]

    def for_task(self, key: bytes | None) -> TaskTurn:
        """Return the turn for the running event loop's tasks that conflicted on `key`."""
        name = (id(asyncio.get_running_loop()), hash(key) % TURN_COUNT)
        if (turn := self._for_tasks.get(name)) is None or turn.is_abandoned:
            turn = self._for_tasks[name] = TaskTurn()
        return turn
