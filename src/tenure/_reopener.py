"""`Reopener`: gives a store that is not shared a new member, after its own has failed for a passing reason.

It has a thread only between the failure and the new member. The holder of a shared store does this by itself.
"""

from __future__ import annotations

import gc
import logging
import threading
import time
import weakref
from typing import TYPE_CHECKING, Protocol

from tenure._process.forks import this_process
from tenure._process.greenlets import starter
from tenure.engine._runtime.passing_failures import Reopening, passing_failure
from tenure.engine.protocol import State
from tenure.errors import TenureError

if TYPE_CHECKING:
    from tenure.engine.native import NativeEngine

__all__: list[str] = []

logger = logging.getLogger("tenure.engine")

POLL_S = 0.2


class Reopened(Protocol):
    """What a `Reopener` needs from its store."""

    engine: NativeEngine

    def _open_again(self) -> None:
        """Close the failed member if it is still open, and open the next one."""


class Reopener:
    """Any thread. It does not keep its store alive."""

    def __init__(self, store: Reopened) -> None:
        self._store = weakref.ref(store)
        self._start = starter()
        self._here = this_process().here
        self._reopening = Reopening()
        self._busy = threading.RLock()
        self._stopped = False

    def watch(self, engine: NativeEngine) -> None:
        """Open the member again when this engine fails."""
        engine._on_failure(lambda: self._start("tenure-reopen", self._run))

    def stop(self) -> None:
        """Open nothing more. Waits for an attempt that is under way, so that the caller closes what it has opened."""
        self._stopped = True
        if self._here[0]:
            with self._busy:
                pass

    def _run(self) -> None:
        store = self._store()
        cause = None if store is None else passing_failure(store.engine)
        del store
        while cause is not None and self._here[0] and not self._step(cause):
            time.sleep(POLL_S)
        gc.collect()  # the failed member's memory is part of a cycle

    def _step(self, cause: str) -> bool:
        """Returns whether the work is over."""
        with self._busy:
            store = self._store()
            if store is None or self._stopped or store.engine.state is State.CLOSED:
                return True
            if not self._reopening.is_due(store.engine, cause):
                return False
            logger.warning("the member of %s is opened again, since it has failed (%s)", store.engine.directory, cause)
            try:
                store._open_again()
            except (TenureError, OSError, MemoryError, RuntimeError) as error:  # the last: no thread can be started
                logger.error("the member of %s cannot be opened yet: %s", store.engine.directory, error)
                return False
            self.watch(store.engine)
            return True
