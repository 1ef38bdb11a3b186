"""The end of a program, in two steps.

When the main thread ends, Python shuts its thread pools, joins the other threads, and then calls `atexit`. Work under
way may need those pools, so it finishes before all that. What the program holds in the group is given back last, just
before its members and connections close. While a thread lives that is no daemon, the program has not ended.
"""

from __future__ import annotations

import atexit
import contextlib
import logging
import sys
import threading
from typing import TYPE_CHECKING

from tenure._process.forks import PerProcess

if TYPE_CHECKING:
    from collections.abc import Callable

__all__ = ["finish", "finishing_work", "giving_back", "prepare"]

with contextlib.suppress(RuntimeError):  # the main thread has ended already
    import concurrent.futures.thread  # noqa: F401 - the later hook runs first, and this adds that of the pools

logger = logging.getLogger("tenure.background")

# Modules add their steps when they are imported. A step may be called repeatedly, and in a child that has not used it.
finishing_work: list[Callable[[], object]] = []
giving_back: list[Callable[[], object]] = []


class Ending:
    """The exit hooks of one process.

    Attributes:
        has_begun: whether the main thread has ended.
    """

    def __init__(self) -> None:
        self.has_begun = False
        with contextlib.suppress(RuntimeError):  # the main thread has ended already
            threading._register_atexit(self._after_main_thread)  # type: ignore[attr-defined]
        atexit.register(finish)
        if (multiprocessing := sys.modules.get("multiprocessing")) and multiprocessing.parent_process():
            from multiprocessing.util import Finalize

            Finalize(None, self._after_target, exitpriority=-50)  # its forked children skip `atexit`

    def _after_main_thread(self) -> None:
        self.has_begun = True
        if not goes_on():
            take(finishing_work)

    def _after_target(self) -> None:
        self.has_begun = True
        if not goes_on():
            finish()


def goes_on() -> bool:
    """Whether the program has threads that Python waits for, other than those of its pools."""
    pooled = [
        *getattr(sys.modules.get("concurrent.futures.thread"), "_threads_queues", ()),
        *getattr(sys.modules.get("concurrent.futures.process"), "_threads_wakeups", ()),
    ]
    ours = (threading.current_thread(), threading.main_thread())
    return any(not one.daemon and one not in ours and one not in pooled for one in threading.enumerate())


def take(steps: list[Callable[[], object]]) -> None:
    for step in steps:
        try:
            step()
        except Exception:
            logger.exception("a step of tenure's exit has failed")


def finish() -> None:
    """Take both steps. An exit hook that closes a member calls this first, since the order of hooks is not known."""
    take(finishing_work)
    take(giving_back)


prepare = PerProcess(Ending).get  # call it before the process takes work or a lock
