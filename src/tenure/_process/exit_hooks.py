"""Cleans up at program exit in two steps: finish running jobs, then release locks and other resources in the store.

When the main thread exits, Python shuts down its thread pools, joins the other threads, and then runs `atexit` hooks.
Jobs may need those pools, so the first step comes before the pools shut down. The second comes last, just before
members and connections close. The program counts as running while any non-daemon thread is alive.

A pool thread may be idle, working for a scheduled job, or running the program's main loop, and we cannot tell which in
advance. So we pause new jobs, let running ones finish, and then let Python shut down the pools. If the pools do not
shut down promptly, we conclude that the program is still running and resume the jobs.

uvicorn bypasses all these hooks: after shutting down, it restores the default SIGTERM action and raises the signal
again. To intercept this without patching uvicorn, we attach a weakref finaliser to the current SIGTERM handler. When
uvicorn drops its handler, the finaliser installs ours, which cleans up and then lets the signal kill the process. This
fails if the application wraps uvicorn's handler in a function that is never freed, so we warn about any wrapper.

A uvicorn worker that stops for another reason, such as Ctrl-C, begins a normal exit and then receives SIGTERM from its
parent. Our handler cleans up in that case too, unless the user pressed Ctrl-C twice. Cleanup waits for other
threads, which may need a lock that the interrupted code holds, for example in `threading` or `logging`. To avoid a
deadlock, the signal is postponed until the main thread is blocked.
"""

import _signal  # type: ignore[import-not-found]
import atexit
import contextlib
import math
import os
import signal
import sys
import threading
import weakref
lazy from collections.abc import Callable
lazy from types import FrameType

from tenure._process.clock import now_s
from tenure._process.fork_gate import get_logger
from tenure._process.forks import PerProcess
from tenure._process.greenlets import unpatched
from tenure._process.servers import KNOWN
from tenure._process.stacks import is_called_by, main_stack, stack_of

try:  # an import in a `try` block stays eager even under `-X lazy_imports=all`
    import concurrent.futures.thread  # noqa: F401 - registers the pools' exit hook now, so that ours runs before it
except RuntimeError:  # the main thread has already exited
    pass

logger = get_logger("tenure.background")

IS_FREE_THREADED = "t" in getattr(sys, "abiflags", "")
POOL_JOIN_TIMEOUT_S = 0.5  # the time allowed for Python to join idle pool threads
SIGTERM_DELAY_S = 0.05
MAX_POSTPONEMENTS = 20  # SIGTERM must take effect even if the main thread never blocks

start_new_thread = unpatched("_thread", "start_new_thread")  # needs none of `threading`'s locks
sleep = unpatched("time", "sleep")
thread_id = unpatched("_thread", "get_ident")  # importing it from `waiting` would make the keeper load asyncio

# Other modules add cleanup steps to these lists at import time. Each step must be idempotent, and safe to run in a
# forked child that never used the step's module.
pause_steps: list[Callable[[], object]] = []
finish_steps: list[Callable[[], object]] = []
release_steps: list[Callable[[], object]] = []
closing: list[Callable[[], object]] = []  # hooks that close members; run in reverse order, as in `atexit`


class ExitHooks:
    """The exit hooks of one process.

    Attributes:
        has_begun: whether the main thread has exited.
        outlasts_sigterm: whether this worker is already exiting, and should finish cleaning up despite a SIGTERM.
    """

    def __init__(self) -> None:
        self.has_begun = self.outlasts_sigterm = False
        self._paused_until = 0.0
        self._interrupted: list[tuple[FrameType, int]] = []  # the frame and instruction of each postponed SIGTERM
        with contextlib.suppress(RuntimeError):  # the main thread has already exited
            threading._register_atexit(self._after_main_thread)  # type: ignore[attr-defined]
        atexit.register(finish)
        if (multiprocessing := sys.modules.get("multiprocessing")) and multiprocessing.parent_process():
            from multiprocessing.util import Finalize

            Finalize(None, self._after_target, exitpriority=-50)  # forked `multiprocessing` children skip `atexit`

    def is_pausing(self) -> bool:
        """Whether new work must wait, because the program may be about to exit."""
        return now_s() < self._paused_until

    def postpone_sigterm(self, frame: FrameType) -> bool:
        """Postpone a SIGTERM by resending it later, and return whether it was postponed.

        Returns False if the previous SIGTERM interrupted the same instruction, which means the main thread is blocked.
        """
        position = (frame, frame.f_lasti)
        if position in self._interrupted[-1:] or len(self._interrupted) >= MAX_POSTPONEMENTS:
            return False
        self._interrupted.append(position)
        try:
            start_new_thread(send_sigterm_later, (thread_id(),))
        except RuntimeError:  # no new thread can be started
            return False
        return True

    def _after_main_thread(self) -> None:
        self.has_begun = True
        if has_live_threads():
            return
        if not has_pool():
            run_steps(finish_steps)
            return
        self._paused_until = math.inf
        atexit.register(run_steps, finish_steps)  # the hook registered last runs first
        run_steps(pause_steps)
        self._paused_until = now_s() + POOL_JOIN_TIMEOUT_S

    def _after_target(self) -> None:
        self.has_begun = True
        if has_pool() and not has_live_threads():
            # Join the pools now, because `multiprocessing` may not do so until after this hook.
            threading._shutdown()  # type: ignore[attr-defined]
        if not has_live_threads():
            finish()


def pool_threads() -> list[threading.Thread]:
    return [
        *getattr(sys.modules.get("concurrent.futures.thread"), "_threads_queues", ()),
        *getattr(sys.modules.get("concurrent.futures.process"), "_threads_wakeups", ()),
    ]


def has_pool() -> bool:
    return not set(pool_threads()).isdisjoint(threading.enumerate())


def has_live_threads() -> bool:
    """Whether Python will wait for any threads other than pool threads before exiting."""
    pooled, ours = pool_threads(), (threading.current_thread(), threading.main_thread())
    return any(not thread.daemon and thread not in ours and thread not in pooled for thread in threading.enumerate())


def run_steps(steps: list[Callable[[], object]]) -> None:
    """Run each step, logging any exception."""
    for step in steps:
        try:
            step()
        except KeyboardInterrupt:
            exit_hooks.get().outlasts_sigterm = False
            raise
        except Exception:
            logger.exception("one of tenure's exit hooks has failed")


def finish() -> None:
    """Run both cleanup steps. Hooks that close a member call this first, since the order of exit hooks is unknown."""
    run_steps(finish_steps)
    run_steps(release_steps)


exit_hooks = PerProcess(ExitHooks)
watched_handlers = PerProcess(set[int])  # the ids of the live SIGTERM handlers being watched
has_warned = PerProcess(list[bool])  # non-empty once we have warned about a wrapped handler, or it is too late to warn


def install_exit_hooks() -> ExitHooks:
    """Install the exit hooks. Must be called before the process accepts work or acquires a lock."""
    watch_sigterm()
    return exit_hooks.get()


def watch_sigterm() -> None:
    """Attach a finaliser to the current SIGTERM handler. Thread-safe, and safe to repeat if the handler changes."""
    watched = watched_handlers.get()
    if watched and IS_FREE_THREADED and threading.get_ident() != threading.main_thread().ident:
        return  # without the GIL, `getsignal` can crash while the main thread frees the handler
    # Take the id within a single bytecode instruction, so that we hold no reference that keeps the handler alive.
    [key] = map(id, map(_signal.getsignal, [signal.SIGTERM]))
    if key not in watched and callable(handler := signal.getsignal(signal.SIGTERM)):
        watched.add(id(handler))
        warned = has_warned.get()
        with contextlib.suppress(TypeError):  # the handler does not support weak references
            weakref.finalize(handler, on_handler_released, id(handler), watched, warned).atexit = False
        if not warned and replaces_uvicorn_handler(handler):
            warned.append(True)
            logger.warning(
                "the application has replaced uvicorn's SIGTERM handler, so stopping the server may interrupt "
                "scheduled jobs and leave locks held: close the store at the end of the application's lifespan"
            )


def replaces_uvicorn_handler(handler: object) -> bool:
    server = getattr(sys.modules.get("uvicorn.server"), "Server", object)
    if not hasattr(server, "capture_signals") or isinstance(getattr(handler, "__self__", None), server):
        return False  # before 0.29, uvicorn does not re-raise the signal
    return os.getpid() != 1 and is_called_by(main_stack(), "uvicorn.server")


def on_handler_released(key: int, watched: set[int], warned: list[bool]) -> None:
    watched.discard(key)
    if is_called_by(frames := stack_of(sys._getframe(1)), *KNOWN.raising):
        warned.append(True)
        if (ending := exit_hooks.get_if_created()) is not None and is_called_by(frames, *KNOWN.working):
            servers = (frame.f_locals.get("self") for frame in frames if is_called_by([frame], *KNOWN.raising))
            if any(getattr(server, "force_exit", False) for server in servers):
                return  # the user pressed Ctrl-C twice
            ending.outlasts_sigterm = True
        if signal.getsignal(signal.SIGTERM) == signal.SIG_DFL and os.getpid() != 1:  # by default, PID 1 ignores SIGTERM
            signal.signal(signal.SIGTERM, end_by_sigterm)


def send_sigterm_later(thread: int) -> None:
    sleep(SIGTERM_DELAY_S)
    signal.pthread_kill(thread, signal.SIGTERM)


def end_by_sigterm(number: int, frame: FrameType | None) -> None:
    is_exiting = (ending := exit_hooks.get_if_created()) is not None and ending.outlasts_sigterm
    is_from_server = is_called_by(stack_of(frame), *KNOWN.raising)
    if is_exiting and not is_from_server and frame is not None and exit_hooks.get().postpone_sigterm(frame):
        return
    try:
        signal.signal(number, lambda *_: None)  # ignore repeats: systemd and the parent may each send a SIGTERM
        if is_exiting:
            signal.signal(signal.SIGINT, signal.default_int_handler)  # asyncio's handler would only cancel a task
        if is_exiting or is_from_server:  # skip cleanup if the program may have outlived its uvicorn server
            finish()
            run_steps(closing[::-1])
    finally:
        signal.signal(number, signal.SIG_DFL)
        signal.raise_signal(number)
