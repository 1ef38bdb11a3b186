"""The per-process background thread, which runs tenure's services as tasks on a private event loop.

It is a real OS thread even under gevent, so CPU-bound application code cannot starve it. Tasks must not block, and
application code never runs on this thread. State that only tasks use needs no lock. While the thread sleeps, a helper
thread may briefly access that state too; see `call_exclusively`.

Other threads submit work with `post`, which appends to a queue and writes a byte to a socket. That takes no lock, so it
is safe in signal handlers and finalisers, and safe to interrupt. `post` starts the thread if needed, and the thread
exits after a while without tasks.

Some processes, such as the uWSGI master, must not leave threads running. There, the thread runs only between calls to
`need` and `release_need`, and its tasks are paused the rest of the time.
"""

import _socket
import asyncio
import collections
import contextlib
import contextvars
import errno
import math
import select
import selectors
import socket
import sys
from functools import partial
from typing import Any
lazy import threading
lazy from collections.abc import Callable, Coroutine

from tenure._process.clock import monotonic_s, now_s
from tenure._process.fork_gate import get_logger
from tenure._process.forks import PerProcess, this_process
from tenure._process.greenlets import unpatched
from tenure._process.restarts import Supervisor
from tenure._process.server_detection import block_uwsgi_signals, may_keep_threads, unblock_signals
from tenure._process.signals import is_from_signal_handler
from tenure._process.stacks import stack_of
from tenure._process.streams import fill_standard_streams
from tenure._process.threads import OUT_OF_MEMORY_ERROR, Startup, start_like_the_host, start_native_thread
from tenure._process.waiting import Notifier, new_lock, thread_id

logger = get_logger("tenure.background")


IDLE_S = 3.0  # a thread exits after this long without work
EXCLUSIVE_CALL_TIMEOUT_S = 0.01  # how long a helper waits for the background thread to go to sleep
LOOP_RETRY_DELAY_S = 0.02  # the delay between attempts to create the event loop
# Any call to a store may lack memory or a file descriptor. A cleanup that is only best effort ignores that too.
SHORTAGE_ERRORS = (MemoryError, OSError)
BACKGROUND_WAIT_ERROR = (
    "a finaliser cannot wait for a store operation while it is running on tenure's background thread"
)

sleep = unpatched("time", "sleep")


class Overdue(Exception):
    """The work passed to `Background.run` timed out, and is being cancelled."""


class UnpatchedSocket(_socket.socket):
    """A socket that bypasses gevent. It may stay open until the process exits, so it emits no `ResourceWarning`."""

    def __del__(self) -> None:
        pass


class RealTimeLoop(asyncio.SelectorEventLoop):
    """An event loop whose timers ignore a test's frozen `time.monotonic`, so that locks are still renewed."""

    def time(self) -> float:
        return monotonic_s()


def new_loop(turn: threading.Lock, awake: threading.Lock) -> asyncio.AbstractEventLoop:
    """Create an event loop that releases the `turn` lock while asleep, and holds `awake` while reacquiring it.

    The loop uses `poll` because an `epoll` instance would be shared with forked children, which could modify it.
    """
    if not hasattr(select, "poll"):
        return RealTimeLoop()

    class Selector(selectors.PollSelector):
        _selector_cls = unpatched("select", "poll")

        def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
            if timeout == 0:  # tasks are ready
                return super().select(timeout)
            turn.release()
            try:
                return super().select(timeout)
            finally:
                with awake:
                    turn.acquire()

    return RealTimeLoop(Selector())


class BackgroundCall[T]:
    """A coroutine that runs in the background while its caller waits."""

    def __init__(self, work: Callable[[], Coroutine[Any, Any, T]]) -> None:
        self.work = work
        self.task: asyncio.Task[T] | None = None
        self.notifier = Notifier()

    def begin(self, owner: Background) -> None:
        self.task = owner.create_task(self.work())
        self.task.add_done_callback(self._end)

    def _end(self, task: asyncio.Task[T]) -> None:
        if not task.cancelled():
            task.exception()  # mark any exception as retrieved, since the caller may be gone
        self.notifier.notify()

    def is_done(self) -> bool:
        return self.task is not None and self.task.done()

    def cancel(self) -> None:
        if self.task is not None:
            self.task.cancel()

    def result(self) -> T:
        if self.task is None or not self.task.done():
            raise Overdue
        return self.task.result()


class Background:
    """The handle for a process's background thread. Get it from `background()`.

    Attributes:
        here: `here[0]` is true only in the process that created this object.
        lacks_descriptors: whether all work is on hold, because the event loop cannot be created.
    """

    def __init__(self) -> None:
        process = this_process()
        self.here = process.here
        self.lacks_descriptors = False
        fill_standard_streams()
        self._wakeup_reader, self._wakeup_writer = (UnpatchedSocket(fileno=end.detach()) for end in socket.socketpair())
        for end in (self._wakeup_reader, self._wakeup_writer):
            end.setblocking(False)
            process.close_in_children(end)
        self._notes: collections.deque[tuple[Callable[..., object], tuple[Any, ...]]] = collections.deque()
        self._running_lock = new_lock()  # held by the background thread for as long as it runs
        self._thread: int | None = None
        # Guards the tasks' state; released while the thread sleeps, so `call_exclusively` can take it.
        self._state_lock = new_lock()
        self._state_lock.acquire()
        # Gives the thread priority for `_state_lock`, so that a busy helper cannot starve it.
        self._priority_lock = new_lock()
        self._exclusive_thread: int | None = None
        self._starting: set[object] = set()  # one token per thread that has been started but is not running yet
        self._needs: set[object] = set()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._tasks: set[asyncio.Task[Any]] = set()
        self._was_used = False
        self._blocked: set[int] = set()  # the signals that the thread has blocked
        self._idle_helpers: list[HelperThread] = []
        all_backgrounds.append(self)

    # ------------------------------------------------------------------------------------------- called from any thread

    def post(self, function: Callable[..., object], *arguments: object) -> None:
        """Queue a call to `function` on the background thread, and return immediately. Calls run in order.

        If the thread cannot be started now, the next `post` tries again.
        """
        if self.here[0]:
            self._notes.append((function, arguments))
            with contextlib.suppress(RuntimeError, MemoryError):
                self._wake()

    def start(self, work: Callable[[], Coroutine[Any, Any, object]]) -> None:
        """Run `work()` as a background task, without waiting for it."""
        self.post(lambda: self.spawn(work()))

    def run[T](self, work: Callable[[], Coroutine[Any, Any, T]], timeout_s: float = math.inf) -> T:
        """Run `work()` as a task, and wait for its result. The task is cancelled if the caller is interrupted.

        Raises:
            Overdue: the task did not finish within `timeout_s` seconds.
            RuntimeError: no thread can be started.
        """
        call = BackgroundCall(work)
        try:
            self._notes.append((call.begin, (self,)))
            self.wait_for(call.notifier, call.is_done, timeout_s)
            return call.result()
        finally:
            if not call.is_done():
                self.post(call.cancel)

    async def run_async[T](self, work: Callable[[], Coroutine[Any, Any, T]], timeout_s: float = math.inf) -> T:
        """Like `run`, but awaitable from the application's event loop."""
        call = BackgroundCall(work)
        try:
            self._notes.append((call.begin, (self,)))
            await self.wait_for_async(call.notifier, call.is_done, timeout_s)
            return call.result()
        finally:
            if not call.is_done():
                self.post(call.cancel)

    def wait_for(self, notifier: Notifier, condition: Callable[[], object], timeout_s: float = math.inf) -> bool:
        """Wait until a background task makes `condition()` true. If a signal handler forks, the child stops waiting."""
        if self.is_current_thread():
            raise RuntimeError(BACKGROUND_WAIT_ERROR)
        reason = object()
        try:
            self.need(reason)
            return notifier.wait_for(lambda: condition() or not self.here[0], timeout_s)
        finally:
            self.release_need(reason)

    async def wait_for_async(
        self, notifier: Notifier, condition: Callable[[], object], timeout_s: float = math.inf
    ) -> bool:
        """See `wait_for`."""
        reason = object()
        try:
            self.need(reason)
            return await notifier.wait_for_async(condition, timeout_s)
        finally:
            self.release_need(reason)

    def need(self, reason: object) -> None:
        """Make sure that the thread is running, even if `may_keep_threads()` is false. May raise `RuntimeError`."""
        if not may_keep_threads():
            self._needs.add(reason)
        if self.here[0] and (self._notes or not self._running_lock.locked()):
            self._wake()

    def release_need(self, reason: object) -> None:
        """Undo `need`. If `may_keep_threads()` is false, the last caller waits for the thread to exit."""
        if reason not in self._needs or not self.here[0]:
            return
        self._needs.discard(reason)
        self._wake()
        deadline = now_s() + IDLE_S
        while not self._is_wanted() and not self.is_current_thread() and self._has_threads() and now_s() < deadline:
            sleep(0.0002)

    def is_current_thread(self) -> bool:
        """Whether the caller is on the background thread (where finalisers may run), or inside `call_exclusively`."""
        return thread_id() in (self._thread, self._exclusive_thread)

    def call_exclusively[T](self, function: Callable[..., T], *arguments: object) -> T | None:
        """Call `function` on a helper thread (see `aside`), with exclusive access to the background tasks' state.

        This avoids waking the background thread. `function` must not block or use the event loop. Returns None without
        calling `function` if the background thread stays busy or is about to resume.
        """
        if self._priority_lock.locked() or not self._state_lock.acquire(timeout=EXCLUSIVE_CALL_TIMEOUT_S):
            return None
        try:
            self._exclusive_thread = thread_id()
            return function(*arguments)
        finally:
            self._exclusive_thread = None
            self._state_lock.release()

    def _is_wanted(self) -> bool:
        return bool(self._needs) or may_keep_threads()

    def _has_threads(self) -> bool:
        """Whether a background thread still exists.

        This inspects stack frames, because an exiting thread still needs the GIL after it has released its lock.
        """
        if self._starting:
            return True
        return any(
            stack_of(top)[-1].f_code is Background._run_thread.__code__ for top in sys._current_frames().values()
        )

    def _wake(self) -> None:
        try:
            self._wakeup_writer.send(b"\0")
        except OSError as error:  # the socket is full, so a wake-up is already pending
            if is_from_signal_handler(error):
                raise
        if not self._running_lock.locked() and self._is_wanted() and not sys.is_finalizing():
            startup = Startup()
            try:
                self._starting.add(startup)
                # `start_native_thread` would add an outer frame, in which `_has_threads` misses an exiting thread.
                startup.launch(self._run_thread, startup)  # a redundant thread exits immediately
                if not startup.wait():
                    raise RuntimeError(OUT_OF_MEMORY_ERROR)
            except BaseException:
                self._starting.discard(startup)
                raise

    # ---------------------------------------------------------------------------------- called on the background thread

    def spawn[T](self, coroutine: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Create a fire-and-forget task, logging any exception that it raises. Lasting work needs a `Supervisor`."""
        task = self.create_task(coroutine)
        task.add_done_callback(log_failure)
        return task

    def create_task[T](self, coroutine: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Create a task that keeps the thread alive."""
        task = asyncio.create_task(coroutine, context=contextvars.Context())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def aside[T](self, function: Callable[..., T], *arguments: object) -> T:
        """Run blocking or third-party code in a helper OS thread. Cancellation does not stop the function."""
        if not may_keep_threads():
            return function(*arguments)
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        try:
            helper = self._idle_helpers.pop()
        except IndexError:
            helper = HelperThread(self._idle_helpers)
        helper.give(lambda: self._call_for_future(future, function, arguments))
        return await future

    async def hosted[T](self, name: str, function: Callable[[], T]) -> T:
        """Like `aside`, but in a new application thread, which under gevent is a greenlet."""
        if not may_keep_threads():
            return function()
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()

        def work() -> None:
            unblock_signals(self._blocked)  # otherwise, subprocesses would inherit the blocked signals
            self._call_for_future(future, function, ())()

        start_like_the_host(name, work)
        return await future

    def _call_for_future[T](
        self, future: asyncio.Future[T], function: Callable[..., T], arguments: tuple[object, ...]
    ) -> Callable[[], None]:
        """Call `function`, and return a callback that delivers its outcome to `future`."""
        try:
            result = function(*arguments)
        except BaseException as error:
            if not self.here[0]:
                raise  # the function forked; let the exception end the child
            failure = error if isinstance(error, Exception) else RuntimeError(repr(error))
            return partial(self.post, resolve_future, future, future.set_exception, failure)
        return partial(self.post, resolve_future, future, future.set_result, result)

    def _run_thread(self, startup: Startup) -> None:
        self._starting.discard(startup)
        startup.report()
        self._blocked |= block_uwsgi_signals()
        while self._running_lock.acquire(False):
            try:
                self._thread = thread_id()
                Supervisor("tenure's background thread", is_over=sys.is_finalizing).run(self._serve, sleep)
            except BaseException:
                logger.exception("tenure's background thread has failed; the next call starts it again")
                return
            finally:
                self._thread = None
                self._running_lock.release()
            # Check for work again: anyone who posted while we held `_running_lock` did not start a new thread.
            if not (self._needs or (self._notes and may_keep_threads())):
                return

    def _serve(self) -> None:
        if self._loop is None:
            try:
                loop = self._wait_for_loop()
            finally:
                self.lacks_descriptors = False
            if loop is None:
                return
            loop.set_debug(False)
            loop.add_reader(self._wakeup_reader.fileno(), self._drain_wakeups)
            loop.call_later(IDLE_S, self._end_if_idle)
            self._loop = loop
        self._loop.call_soon(self._drain_wakeups)
        self._loop.run_forever()
        if not self._tasks:
            loop, self._loop = self._loop, None
            loop.close()

    def _wait_for_loop(self) -> asyncio.AbstractEventLoop | None:
        """Create the event loop. If file descriptors have run out, wait rather than fail, as work is already queued."""
        while self._is_wanted() and not sys.is_finalizing():
            try:
                with contextlib.closing(_socket.socket()), contextlib.closing(_socket.socket()):
                    pass  # check for free descriptors first: a half-built loop prints an error when collected
                return new_loop(self._state_lock, self._priority_lock)
            except OSError as error:
                if error.errno not in (errno.EMFILE, errno.ENFILE):
                    raise
                if not self.lacks_descriptors:
                    self.lacks_descriptors = True
                    logger.warning(
                        "tenure's background thread is waiting for a free file descriptor: raise `ulimit -n`"
                    )
                sleep(LOOP_RETRY_DELAY_S)
        return None

    def _drain_wakeups(self) -> None:
        with contextlib.suppress(OSError):
            self._wakeup_reader.recv(4096)
        for _ in range(len(self._notes)):
            function, arguments = self._notes.popleft()
            self._was_used = True
            try:
                function(*arguments)
            except Exception:
                logger.exception("a callback on tenure's background thread has failed")
        if not self._is_wanted():
            asyncio.get_running_loop().stop()

    def _end_if_idle(self) -> None:
        loop = asyncio.get_running_loop()
        self._drain_wakeups()  # a caller may have been interrupted before it could wake the thread
        if not self._tasks and not self._was_used and not self._needs:
            loop.stop()
        self._was_used = False
        loop.call_later(IDLE_S, self._end_if_idle)


class HelperThread:
    """A worker thread for `Background.aside`. It waits in the `idle` list between jobs, and exits after `IDLE_S`."""

    def __init__(self, idle: list[HelperThread]) -> None:
        self._idle = idle
        self._work: list[Callable[[], Callable[[], None]]] = []
        self._work_ready = new_lock()
        self._work_ready.acquire()
        start_native_thread(self._serve)

    def give(self, work: Callable[[], Callable[[], None]]) -> None:
        """Run `work` on the helper thread. `work` must return a callback that reports the outcome."""
        self._work.append(work)
        self._work_ready.release()

    def _serve(self) -> None:
        while True:
            if self._work_ready.acquire(timeout=IDLE_S):
                report = self._work.pop()()
                self._idle.append(self)  # before reporting, so that the next call can reuse this thread
                report()
                del report
            else:
                with contextlib.suppress(ValueError):  # `aside` has just picked this helper
                    self._idle.remove(self)
                    return


def resolve_future(future: asyncio.Future[Any], how: Callable[[Any], None], outcome: object) -> None:
    if not future.done():
        how(outcome)


def log_failure(task: asyncio.Task[Any]) -> None:
    if not task.cancelled() and (error := task.exception()) is not None:
        logger.error("a task on tenure's background thread has failed", exc_info=error)


all_backgrounds: list[Background] = []  # keeps the parent's tasks from being finalised in a forked child
background = PerProcess(Background).get
