"""`ThreadPool`: the threads that carry out asyncio's calls over a connection.

At exit, Python waits for the threads of every `ThreadPoolExecutor`. A child that was forked without Python's hooks
would wait for ever, since those threads are its parent's. Nothing waits for the threads of this pool.
"""

from __future__ import annotations

import queue
import threading
from concurrent.futures import Executor, Future
from functools import partial
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable

__all__ = ["ThreadPool"]

P = ParamSpec("P")
T = TypeVar("T")

IDLE_S = 10.0  # without work, after which a thread ends


class ThreadPool(Executor):
    """Up to `size` daemon threads, started when they are needed. Any thread."""

    def __init__(self, size: int, name: str) -> None:
        self._size = size
        self._name = name
        self._calls: queue.SimpleQueue[tuple[Future[Any], Callable[[], object]] | None] = queue.SimpleQueue()
        self._lock = threading.Lock()
        self._threads: set[threading.Thread] = set()
        self._unfinished = 0  # calls that wait or run
        self._closed = False

    def submit(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """See `Executor`. It also works after `shutdown`."""
        future: Future[T] = Future()
        with self._lock:
            if self._closed or len(self._threads) < min(self._unfinished + 1, self._size):
                thread = threading.Thread(target=self._run, name=self._name, daemon=True)
                thread.start()
                self._threads.add(thread)
            self._unfinished += 1
            self._calls.put((future, partial(function, *args, **kwargs)))
        return future

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Let the threads end once all calls are done. None is cancelled."""
        self._closed = True  # without the lock: a signal handler may close the store while `submit` has it
        threads = self._threads.copy()
        for _ in threads:
            self._calls.put(None)
        for thread in threads if wait else ():
            thread.join()

    def _run(self) -> None:
        while True:
            try:
                work = self._calls.get(timeout=IDLE_S)
            except queue.Empty:
                work = None
            if work is not None:
                self._carry_out(*work)
                del work  # it may have large values
                continue
            with self._lock:
                if self._unfinished < len(self._threads):
                    self._threads.discard(threading.current_thread())
                    return

    def _carry_out(self, future: Future[Any], call: Callable[[], object]) -> None:
        report: Callable[[], object] = future.cancelled
        if future.set_running_or_notify_cancel():
            try:
                report = partial(future.set_result, call())
            except BaseException as error:  # noqa: BLE001 - the caller gets it
                report = partial(future.set_exception, error)
        with self._lock:
            self._unfinished -= 1  # first, so that the caller's next call needs no new thread
        report()
