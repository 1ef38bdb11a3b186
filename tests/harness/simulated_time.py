"""A simulated clock, and an event loop that runs by it, for tests of decisions that would otherwise have to wait."""

import asyncio
import math
import selectors
import sys
import threading
from functools import partial

from tenure._process import clock as clocks
from tenure._process.background import Overdue

START_S = 1000.0
MAX_ITERATIONS = 20_000  # a loop that is busy for this long would never let the time pass


def replace_imports(monkeypatch, origin, **substitutes):
    """Replace functions of the module `origin` wherever tenure has imported them, but only for the calling thread.

    Threads that earlier tests have left keep the real ones.
    """
    thread = threading.get_ident()
    modules = [module for name, module in sys.modules.copy().items() if name.startswith("tenure.")]

    def call(real, substitute):
        return substitute() if threading.get_ident() == thread else real()

    for name, substitute in substitutes.items():
        real = getattr(origin, name)
        for module in modules:
            if module is not origin and vars(module).get(name) is real:
                monkeypatch.setattr(module, name, partial(call, real, substitute))


class Clock:
    """Stands in for all clocks in `_process/clock.py` that measure durations."""

    def __init__(self, monkeypatch):
        self.now_s = START_S
        replace_imports(
            monkeypatch, clocks, now_s=self.read, monotonic_s=self.read, monotonic_ns=lambda: round(self.now_s * 1e9)
        )

    def read(self):
        return self.now_s

    def advance(self, seconds):
        """Let time pass without running any task, as while the process is blocked or paused."""
        self.now_s += seconds

    async def wait(self, seconds):
        """Suspend a task of a `SimulatedBackground`."""
        await asyncio.sleep(seconds)

    @property
    def elapsed_s(self):
        """The time since the test began, to the millisecond."""
        return round(self.now_s - START_S, 3)


class SkippingSelector(selectors.DefaultSelector):
    """Advances the clock instead of waiting."""

    def __init__(self, clock):
        super().__init__()
        self._clock, self._iterations = clock, 0

    def select(self, timeout=None):
        self._iterations += 1
        assert timeout is not None, "all tasks are waiting for each other"
        assert self._iterations < MAX_ITERATIONS, "the event loop is spinning"
        self._clock.advance(timeout)
        return []


class SimulatedBackground(asyncio.SelectorEventLoop):
    """Stands in for tenure's background thread. Its tasks run in the test's thread, during `run` and `advance`.

    Attributes:
        needs: the reasons for which the thread would have to keep running.
    """

    def __init__(self, clock):
        self._clock, self.needs = clock, set()
        super().__init__(SkippingSelector(clock))
        self.need, self.release_need = self.needs.add, self.needs.discard
        self.post, self.spawn = self.call_soon, self.create_task

    def time(self):
        return self._clock.now_s

    def is_current_thread(self):
        return self.is_running()

    def start(self, work):
        self.spawn(work())

    async def run_async(self, work, timeout_s=math.inf):
        try:
            async with asyncio.timeout(None if timeout_s == math.inf else timeout_s) as limit:
                return await work()
        except TimeoutError:
            if limit.expired():
                raise Overdue from None
            raise

    def run(self, work, timeout_s=math.inf):
        return self.run_until_complete(self.run_async(work, timeout_s))

    def advance(self, seconds):
        """Run the tasks for this long."""
        self.run_until_complete(asyncio.sleep(seconds))

    def close(self):
        self.spawn = lambda coroutine: coroutine.close()  # a cancelled task's callback may try to start another
        while tasks := asyncio.all_tasks(self):
            for task in tasks:
                task.cancel()
            self.run_until_complete(asyncio.gather(*tasks, return_exceptions=True))
        super().close()
