"""Starts threads and keeps them running, even if memory is short. A start either succeeds or raises `RuntimeError`.

The kernel can grant a thread for which Python then cannot allocate the first frame. That thread dies before it has run
any code, and `threading.Thread.start` waits for it forever. The only sign of its death is that the interpreter releases
the function that it should have called, so the starter watches a weak reference to that function.
"""

from __future__ import annotations

import _thread
import sys
import threading
import time
import weakref
from functools import cache, partial
from types import BuiltinFunctionType
from typing import TYPE_CHECKING, Any

from tenure._process.greenlets import application_hub, gevent_monkey, unpatched

if TYPE_CHECKING:
    import logging
    from collections.abc import Callable

__all__ = ["CheckedThread", "log_and_pause", "start_like_the_host", "start_native_thread"]

POLL_INTERVAL_S = 0.05
ERROR_PAUSE_S = 0.5
OUT_OF_MEMORY_ERROR = "can't start new thread: out of memory"

allocate_lock = unpatched("_thread", "allocate_lock")
start_new_thread = unpatched("_thread", "start_new_thread")


class Startup:
    """Lets the starter of a thread wait until the thread is running or has died. Waiting allocates no lock."""

    def __init__(self) -> None:
        self._running = allocate_lock()
        self._running.acquire()

    def track(self, function: Callable[..., object], *arguments: object) -> Callable[[], object]:
        """Return the function for the new thread to call. The starter must not keep a reference to it."""
        entry = partial(function, *arguments)
        self._entry = weakref.ref(entry)
        return entry

    def report(self) -> None:
        """Report that the thread is running."""
        self._running.release()

    def wait(self) -> bool:
        """Wait until the thread is running. Returns False if it never will."""
        while not self._running.acquire(True, POLL_INTERVAL_S):
            if self._entry() is None or sys.is_finalizing():
                return bool(self._running.acquire(False))
        return True


class CheckedThread(threading.Thread):
    """A `threading.Thread` whose `start` neither hangs nor raises `MemoryError`."""

    def start(self) -> None:
        """Start the thread. If this raises `RuntimeError`, the thread never runs and must not be started again."""
        try:
            if isinstance(_thread.start_new_thread, BuiltinFunctionType):
                self._start_native()
            else:  # monkey-patching has made this a greenlet
                self.__class__ = with_base(type(self), threading.Thread)  # type: ignore[arg-type]
                super().start()
        except MemoryError:
            raise RuntimeError(OUT_OF_MEMORY_ERROR) from None

    def _start_native(self: Any) -> None:
        """Call `Thread.start`, which passes `_bootstrap` to a new thread and waits until that sets `_started`."""
        startup, started = Startup(), self._started

        def report() -> None:
            type(started).set(started)
            startup.report()

        def wait(*_: object) -> bool:
            del self._bootstrap
            if not startup.wait():
                threading._limbo.pop(self, None)  # type: ignore[attr-defined]  # or `enumerate` would list the thread
                raise RuntimeError(OUT_OF_MEMORY_ERROR)
            return True

        try:
            self._bootstrap, started.set, started.wait = startup.track(self._bootstrap), report, wait
            super().start()
        finally:
            vars(self).pop("_bootstrap", None)
            vars(started).pop("set", None)
            vars(started).pop("wait", None)


@cache
def with_base(kind: type[CheckedThread], base: type[threading.Thread]) -> type[CheckedThread]:
    """Make `kind` inherit from the current `threading.Thread`, which gevent may have replaced since this import.

    Before Python 3.13, only gevent's class notices the end of a greenlet, so `join` would otherwise never return.
    """
    return kind if issubclass(kind, base) else type(kind.__name__, (kind, base), {})


def start_native_thread(body: Callable[[], object]) -> None:
    """Run `body` in an OS thread that `threading` does not know, even under gevent.

    Raises:
        RuntimeError: no thread can be started.
    """
    try:
        startup = Startup()
        start_new_thread(startup.track(report_and_run, startup, body), ())
    except MemoryError:
        raise RuntimeError(OUT_OF_MEMORY_ERROR) from None
    if not startup.wait():
        raise RuntimeError(OUT_OF_MEMORY_ERROR)


def report_and_run(startup: Startup, body: Callable[[], object]) -> None:
    startup.report()
    body()


def start_like_the_host(name: str, body: Callable[[], object]) -> None:
    """Start a daemon thread for the application's code, from any OS thread.

    Under gevent, this spawns a greenlet on the application's hub, which owns the application's connections.

    Raises:
        RuntimeError: no thread can be started.
    """
    monkey = gevent_monkey()
    if monkey is None or not monkey.is_module_patched("threading"):
        CheckedThread(target=body, name=name, daemon=True).start()
    elif (hub := application_hub()) is None:
        start_native_thread(body)
    else:
        hub.loop.run_callback_threadsafe(sys.modules["gevent"].spawn, body)


def log_and_pause(logger: logging.Logger, message: str) -> None:
    """Log the current exception of a loop that must go on, and sleep so that the loop does not spin. Never raises."""
    try:
        logger.exception(message)  # noqa: LOG004
    except Exception:  # noqa: BLE001 - logging needs memory too
        pass
    time.sleep(ERROR_PAUSE_S)
