"""The supervisor of tenure's long-running threads and tasks: it restarts their work whenever that raises.

Any call can run out of memory, threads or file descriptors, and nothing else would start such work again. The work must
therefore be safe to repeat from its beginning. State that says "a task is running" belongs outside the supervised call.
"""

import contextlib
import math
import time
lazy from collections.abc import Awaitable, Callable

from tenure._process.backoff import Backoff
from tenure._process.clock import monotonic_s
from tenure._process.fork_gate import get_logger

logger = get_logger("tenure.background")

FIRST_PAUSE_S, LONGEST_PAUSE_S = 0.02, 1.0
RECENT_S = 60.0  # work that has not failed for this long has recovered


def log_error(message: str, error: Exception) -> None:
    logger.error("%s", message, exc_info=error)


class Supervisor:
    """Repeats one piece of work until it returns, with growing pauses. Not thread-safe."""

    def __init__(
        self,
        purpose: str,
        *,
        is_over: Callable[[], bool] = lambda: False,
        report: Callable[[str], None] = lambda message: None,
        log: Callable[[str, Exception], None] = log_error,
    ) -> None:
        """Create the supervisor.

        Args:
            purpose: what the work does, such as "renewing locks".
            is_over: whether work that has failed is no longer needed.
            report: shows a notice to the operator. Called after each failure.
            log: called only for the first failure of each type, until the work has recovered.
        """
        self._purpose, self._is_over, self._report, self._log = purpose, is_over, report, log
        self._backoff = Backoff(FIRST_PAUSE_S, LONGEST_PAUSE_S)
        self._failed_at = -math.inf
        self._logged: set[type[Exception]] = set()

    def run(self, work: Callable[[], object], sleep: Callable[[float], object] | None = None) -> None:
        """Call `work` until it returns. `sleep` replaces `time.sleep`."""
        while True:
            try:
                work()
            except Exception as error:  # noqa: BLE001
                if (pause_s := self._note(error)) is None:
                    return
            else:
                return
            with contextlib.suppress(MemoryError):
                (sleep or time.sleep)(pause_s)

    async def run_async(self, work: Callable[[], Awaitable[object]]) -> None:
        """Await `work()` until it returns, or until the task is cancelled."""
        import asyncio  # already loaded here, whereas a keeper must start without it

        while True:
            try:
                await work()
            except Exception as error:  # noqa: BLE001
                if (pause_s := self._note(error)) is None:
                    return
            else:
                return
            with contextlib.suppress(MemoryError):
                await asyncio.sleep(pause_s)

    def _note(self, error: Exception) -> float | None:
        """Record a failure. Returns the pause before the restart, or None if there should be no restart."""
        pause_s = LONGEST_PAUSE_S
        try:
            if self._is_over():
                return None
            if (now := monotonic_s()) > self._failed_at + RECENT_S:
                self._backoff.reset()
                self._logged.clear()
            self._failed_at, pause_s = now, self._backoff.next_s()
            # The error's text stays out of the notice, because it may quote a stored value.
            message = f"{self._purpose} failed with {type(error).__name__}, and is being restarted"
            self._report(f"{message}: see the log of its process")
            if type(error) not in self._logged:
                self._log(message, error)
                self._logged.add(type(error))
        except Exception:  # noqa: BLE001 - reporting needs memory too
            pass
        return pause_s
