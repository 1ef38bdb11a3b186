"""`Background`: the one thread of a process on which tenure's services wait, as tasks of a private event loop.

It is an OS thread, also under gevent, so it goes on while the application computes. Tasks never block it, and the
application's code never runs on it. State that only tasks touch needs no lock. While the thread
sleeps, a helper thread may take its place for a moment: see `stand_in`.

Other threads hand work over by `post`, which appends to a queue and writes a byte to a socket. That takes no lock, so
it is safe in a signal handler, in a finaliser, and for a caller that is interrupted. `post` starts the thread if it is
not running, and the thread ends when it has had no task for a while.

Where no thread may outlast a call, the thread runs only between `need` and `need_no_more`. Its tasks pause meanwhile.
"""

from __future__ import annotations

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
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from tenure._process.clock import monotonic_s, now_s
from tenure._process.fork_gate import get_logger
from tenure._process.forks import PerProcess, this_process
from tenure._process.greenlets import start_like_the_host, unpatched
from tenure._process.hosts import block_uwsgi_signals, may_keep_threads, unblock_signals
from tenure._process.signals import is_from_signal_handler
from tenure._process.stacks import stack_of
from tenure._process.waiting import Notifier, new_lock, thread_id

if TYPE_CHECKING:
    import threading
    from collections.abc import Callable, Coroutine

__all__ = ["Background", "Overdue", "background", "sleep"]

logger = get_logger("tenure.background")

T = TypeVar("T")

IDLE_S = 3.0  # without work, after which a thread ends
STAND_IN_S = 0.01  # for which a helper waits until the thread sleeps
NO_DESCRIPTOR_S = 0.02  # between two attempts to make the event loop
ON_ITS_OWN_THREAD = "a finaliser cannot wait for the store: the collector has run it on tenure's background thread"

start_new_thread = unpatched("_thread", "start_new_thread")
sleep = unpatched("time", "sleep")


class Overdue(Exception):
    """The work of `Background.run` has not ended in time, and is being cancelled."""


class UnpatchedSocket(_socket.socket):
    """A socket that gevent does not know. It stays open until the process ends, so it warns of nothing."""

    def __del__(self) -> None:
        pass


class RealTimeLoop(asyncio.SelectorEventLoop):
    """Its timers keep running while a user's test freezes `time.monotonic`, so locks are still renewed."""

    def time(self) -> float:
        return monotonic_s()


def new_loop(turn: threading.Lock, awake: threading.Lock) -> asyncio.AbstractEventLoop:
    """Return a loop that releases `turn` while it sleeps, and holds `awake` while it waits to have `turn` back.

    `poll` keeps no state in the kernel. With `epoll`, a forked child could change what its parent waits for.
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


class BackgroundCall(Generic[T]):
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
            task.exception()  # its caller may have gone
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
    """Get it from `background()`.

    Attributes:
        here: the mark of the process that it belongs to.
    """

    def __init__(self) -> None:
        process = this_process()
        self.here = process.here
        self._heard, self._rung = (UnpatchedSocket(fileno=one.detach()) for one in socket.socketpair())
        for one in (self._heard, self._rung):
            one.setblocking(False)
            process.close_in_children(one)
        self._notes: collections.deque[tuple[Callable[..., object], tuple[Any, ...]]] = collections.deque()
        self._driving = new_lock()  # only the thread itself takes it, so it shows that the thread lives
        self._thread: int | None = None
        self._turn = new_lock()  # free only while the thread sleeps and no helper stands in for it
        self._turn.acquire()
        self._awake = new_lock()  # locks are not fair: a busy helper would take the turn again and again
        self._stand_in: int | None = None
        self._starting: set[object] = set()  # an entry for each thread that has not run yet
        self._needs: set[object] = set()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._tasks: set[asyncio.Task[Any]] = set()
        self._was_used = False
        self._blocked: set[int] = set()  # signals, by the thread
        self._idle_helpers: list[Helper] = []
        everyone.append(self)

    # ------------------------------------------------------------------------------------------------------ any thread

    def post(self, function: Callable[..., object], *arguments: object) -> None:
        """Have the thread call `function`, after all that was posted before. Returns at once.

        If no thread can be started now, the next call tries again.
        """
        if self.here[0]:
            self._notes.append((function, arguments))
            with contextlib.suppress(RuntimeError):
                self._wake()

    def start(self, work: Callable[[], Coroutine[Any, Any, object]]) -> None:
        """Have the thread make a task of `work()`."""
        self.post(lambda: self.spawn(work()))

    def run(self, work: Callable[[], Coroutine[Any, Any, T]], limit_s: float = math.inf) -> T:
        """Run `work()` as a task, and block until it has ended. It is cancelled if the caller is interrupted.

        Raises:
            Overdue: it has not ended within `limit_s` seconds.
            RuntimeError: no thread can be started.
        """
        call = BackgroundCall(work)
        try:
            self._notes.append((call.begin, (self,)))
            self.wait_for(call.notifier, call.is_done, limit_s)
            return call.result()
        finally:
            if not call.is_done():
                self.post(call.cancel)

    async def run_async(self, work: Callable[[], Coroutine[Any, Any, T]], limit_s: float = math.inf) -> T:
        """`run` for the application's event loops."""
        call = BackgroundCall(work)
        try:
            self._notes.append((call.begin, (self,)))
            await self.wait_for_async(call.notifier, call.is_done, limit_s)
            return call.result()
        finally:
            if not call.is_done():
                self.post(call.cancel)

    def wait_for(self, notifier: Notifier, condition: Callable[[], object], limit_s: float = math.inf) -> bool:
        """`Notifier.wait_for`, for a condition that a task makes true. Returns early after a signal handler's fork."""
        if self.is_current_thread():
            raise RuntimeError(ON_ITS_OWN_THREAD)
        reason = object()
        try:
            self.need(reason)
            return notifier.wait_for(lambda: condition() or not self.here[0], limit_s)
        finally:
            self.need_no_more(reason)

    async def wait_for_async(
        self, notifier: Notifier, condition: Callable[[], object], limit_s: float = math.inf
    ) -> bool:
        """See `wait_for`."""
        reason = object()
        try:
            self.need(reason)
            return await notifier.wait_for_async(condition, limit_s)
        finally:
            self.need_no_more(reason)

    def need(self, reason: object) -> None:
        """Have the thread run, also where it may not stay. Raises `RuntimeError` if it cannot be started."""
        if not may_keep_threads():
            self._needs.add(reason)
        if self.here[0] and (self._notes or not self._driving.locked()):
            self._wake()

    def need_no_more(self, reason: object) -> None:
        """The reverse of `need`. Where the thread may not stay, the last call returns once it has gone."""
        if reason not in self._needs or not self.here[0]:
            return
        self._needs.discard(reason)
        self._wake()
        deadline = now_s() + IDLE_S
        while not self._is_wanted() and not self.is_current_thread() and self._has_threads() and now_s() < deadline:
            sleep(0.0002)

    def is_current_thread(self) -> bool:
        """Whether the caller runs on the thread, as a finaliser may, or in its place."""
        return thread_id() in (self._thread, self._stand_in)

    def stand_in(self, function: Callable[..., T], *arguments: object) -> T | None:
        """In a function given to `aside`: call `function` while no task runs, so it may touch the tasks' state.

        That saves waking the thread. Like a task, `function` must not block. It must not use the event loop either.
        Returns None without the call if the thread stays busy, or waits for its turn.
        """
        if self._awake.locked() or not self._turn.acquire(timeout=STAND_IN_S):
            return None
        try:
            self._stand_in = thread_id()
            return function(*arguments)
        finally:
            self._stand_in = None
            self._turn.release()

    def _is_wanted(self) -> bool:
        return bool(self._needs) or may_keep_threads()

    def _has_threads(self) -> bool:
        """A thread needs the GIL until its last frame has ended, which is after it has released any lock."""
        if self._starting:
            return True
        return any(stack_of(top)[-1].f_code is Background._drive.__code__ for top in sys._current_frames().values())

    def _wake(self) -> None:
        try:
            self._rung.send(b"\0")
        except OSError as error:  # it is full, so the thread will look
            if is_from_signal_handler(error):
                raise
        if not self._driving.locked() and self._is_wanted() and not sys.is_finalizing():
            entry = object()
            try:
                self._starting.add(entry)
                start_new_thread(self._drive, (entry,))  # one too many ends at once
            except BaseException:
                self._starting.discard(entry)
                raise

    # ------------------------------------------------------------------------------------------------------ its thread

    def spawn(self, coroutine: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Make a task whose error nobody waits for. The error is logged."""
        task = self.create_task(coroutine)
        task.add_done_callback(log_failure)
        return task

    def create_task(self, coroutine: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Make a task that keeps the thread alive."""
        task = asyncio.create_task(coroutine, context=contextvars.Context())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def aside(self, function: Callable[..., T], *arguments: object) -> T:
        """Call a function that blocks or is not ours, in another OS thread. Cancelling does not stop the function."""
        if not may_keep_threads():
            return function(*arguments)
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        try:
            helper = self._idle_helpers.pop()
        except IndexError:
            helper = Helper(self._idle_helpers)
        helper.give(lambda: self._outcome(future, function, arguments))
        return await future

    async def hosted(self, name: str, function: Callable[[], T]) -> T:
        """Like `aside`, in a new thread of the application's kind: under gevent, a greenlet."""
        if not may_keep_threads():
            return function()
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()

        def work() -> None:
            unblock_signals(self._blocked)  # programs that the application starts would inherit the mask
            self._outcome(future, function, ())()

        start_like_the_host(name, work)
        return await future

    def _outcome(
        self, future: asyncio.Future[T], function: Callable[..., T], arguments: tuple[object, ...]
    ) -> Callable[[], None]:
        """Call `function`, and return the call that hands its outcome to `future`."""
        try:
            result = function(*arguments)
        except BaseException as error:
            if not self.here[0]:
                raise  # it ends a child that the function has forked
            failure = error if isinstance(error, Exception) else RuntimeError(repr(error))
            return partial(self.post, settle, future, future.set_exception, failure)
        return partial(self.post, settle, future, future.set_result, result)

    def _drive(self, entry: object) -> None:
        self._starting.discard(entry)
        self._blocked |= block_uwsgi_signals()
        while self._driving.acquire(False):
            try:
                self._thread = thread_id()
                self._serve()
            except BaseException:
                logger.exception("tenure's background thread has failed; the next call starts it again")
                return
            finally:
                self._thread = None
                self._driving.release()
            # A caller that found `_driving` still held has started no thread for its work, so look for such work again.
            if not (self._needs or (self._notes and may_keep_threads())):
                return

    def _serve(self) -> None:
        if self._loop is None:
            if (loop := self._wait_for_loop()) is None:
                return
            loop.set_debug(False)
            loop.add_reader(self._heard.fileno(), self._take_notes)
            loop.call_later(IDLE_S, self._end_if_idle)
            self._loop = loop
        self._loop.call_soon(self._take_notes)
        self._loop.run_forever()
        if not self._tasks:
            loop, self._loop = self._loop, None
            loop.close()

    def _wait_for_loop(self) -> asyncio.AbstractEventLoop | None:
        """A loop needs two descriptors. A caller may rely on this thread already, so it waits until they are free."""
        has_warned = False
        while self._is_wanted() and not sys.is_finalizing():
            try:
                with contextlib.closing(_socket.socket()), contextlib.closing(_socket.socket()):
                    pass  # a loop that is half made would print an error when it is collected
                return new_loop(self._turn, self._awake)
            except OSError as error:
                if error.errno not in (errno.EMFILE, errno.ENFILE):
                    raise
                if not has_warned:
                    has_warned = True
                    logger.warning("tenure's background thread waits for a free descriptor: raise `ulimit -n`")
                sleep(NO_DESCRIPTOR_S)
        return None

    def _take_notes(self) -> None:
        with contextlib.suppress(OSError):
            self._heard.recv(4096)
        for _ in range(len(self._notes)):
            function, arguments = self._notes.popleft()
            self._was_used = True
            try:
                function(*arguments)
            except Exception:
                logger.exception("a step of tenure's background thread has failed")
        if not self._is_wanted():
            asyncio.get_running_loop().stop()

    def _end_if_idle(self) -> None:
        loop = asyncio.get_running_loop()
        self._take_notes()  # of a caller that was interrupted before it could notify
        if not self._tasks and not self._was_used and not self._needs:
            loop.stop()
        self._was_used = False
        loop.call_later(IDLE_S, self._end_if_idle)


class Helper:
    """A thread for `Background.aside`. While it has no work it is in the list `idle`, and it ends after a while."""

    def __init__(self, idle: list[Helper]) -> None:
        self._idle = idle
        self._work: list[Callable[[], Callable[[], None]]] = []
        self._given = new_lock()
        self._given.acquire()
        start_new_thread(self._serve, ())

    def give(self, work: Callable[[], Callable[[], None]]) -> None:
        """`work` returns the call that reports its outcome."""
        self._work.append(work)
        self._given.release()

    def _serve(self) -> None:
        while True:
            if self._given.acquire(timeout=IDLE_S):
                report = self._work.pop()()
                self._idle.append(self)  # first, so that the next call needs no new thread
                report()
                del report
            else:
                with contextlib.suppress(ValueError):  # it has just been chosen
                    self._idle.remove(self)
                    return


def settle(future: asyncio.Future[Any], how: Callable[[Any], None], outcome: object) -> None:
    if not future.done():
        how(outcome)


def log_failure(task: asyncio.Task[Any]) -> None:
    if not task.cancelled() and (error := task.exception()) is not None:
        logger.error("a task of tenure's background thread has failed", exc_info=error)


everyone: list[Background] = []  # a child keeps its parent's, so that the parent's tasks are never finalised there
background = PerProcess(Background).get
