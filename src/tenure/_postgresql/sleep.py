"""`InterruptibleSleep`: a cheap interruptible sleep, for one task that waits thousands of times a second."""

import asyncio


class InterruptibleSleep:
    """An interruptible sleep. The timer is reused, because creating one costs as much as sending an SQL statement."""

    def __init__(self) -> None:
        self._future: asyncio.Future[bool] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._ends_at = 0.0

    def take(self, timeout_s: float) -> asyncio.Future[bool]:
        """Start waiting. The future resolves to True if `end` is called within `timeout_s` seconds, otherwise False."""
        loop = asyncio.get_running_loop()
        self._future, self._ends_at = loop.create_future(), loop.time() + timeout_s
        if self._timer is None or self._timer.when() > self._ends_at:
            self.close()
            self._timer = loop.call_at(self._ends_at, self._on_timer)
        return self._future

    def end(self) -> bool:
        """Wake the waiting task. Returns False if no task is waiting."""
        if self._future is None or self._future.done():
            return False
        self._future.set_result(True)
        return True

    def close(self) -> None:
        """Cancel the timer. Call this before the event loop ends."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _on_timer(self) -> None:
        timer, self._timer = self._timer, None
        if self._future is not None and not self._future.done():
            if timer is not None and timer.when() < self._ends_at:
                self._timer = asyncio.get_running_loop().call_at(self._ends_at, self._on_timer)
            else:
                self._future.set_result(False)
