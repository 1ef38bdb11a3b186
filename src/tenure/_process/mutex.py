"""A reentrant lock that the application's greenlets can share with tenure's OS threads.

gevent's locks can lose a wake-up between two OS threads, leaving the waiter asleep forever. The standard library's lock
treats all of a thread's greenlets as one owner, and blocks them all while one waits.
"""

import sys
import threading
from typing import Any, cast

from tenure._process.greenlets import gevent_monkey

POLL_INTERVAL_S = 0.001


class GreenletMutex:
    """A polling lock, which needs no wake-ups between threads. Suitable for short, rarely contended sections."""

    __slots__ = ("_owner",)

    def __init__(self) -> None:
        self._owner: dict[None, list[Any]] = {}  # [owning greenlet, recursion depth]

    def acquire(self) -> bool:
        gevent = sys.modules["gevent"]
        caller = gevent.getcurrent()
        while (owner := self._owner.setdefault(None, [caller, 0]))[0] is not caller:
            gevent.sleep(POLL_INTERVAL_S)
        owner[1] += 1
        return True

    def release(self) -> None:
        owner = self._owner.get(None)
        if owner is None or owner[0] is not sys.modules["gevent"].getcurrent():
            raise RuntimeError("cannot release un-acquired lock")
        owner[1] -= 1
        if owner[1] <= 0:  # below 0 if `acquire` was interrupted
            del self._owner[None]

    __enter__ = acquire

    def __exit__(self, *_: object) -> None:
        self.release()


def new_mutex() -> threading.RLock:
    """Return a reentrant lock that is safe under gevent. Its `acquire` must be called without arguments."""
    return threading.RLock() if gevent_monkey() is None else cast("threading.RLock", GreenletMutex())
