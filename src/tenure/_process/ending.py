"""The end of a program, in two steps.

When the main thread ends, Python shuts its thread pools, joins the other threads, and then calls `atexit`. Work under
way may need those pools, so it finishes before all that. What the program holds in the group is given back last, just
before its members and connections close. While a thread lives that is no daemon, the program has not ended.

A pool's thread may be idle, may work for a run, or may have the program's main loop. Only shutting the pools tells
which. So work under way finishes first, and new work is taken again if Python still waits for the pools after that.

uvicorn skips all those hooks: after its shutdown it restores the default action of SIGTERM, and raises the signal
again. Restoring frees uvicorn's own handler. A finaliser notices that instant, and installs a handler that takes
the steps and then lets the signal end the process. Until then no handler of ours exists, and uvicorn is not changed.
Every handler is watched, but a module-level function that wraps uvicorn's is never freed. So wrapping gets a warning.

A worker of uvicorn that stops for another reason, such as Ctrl-C, takes the ordinary exit. Its parent's SIGTERM arrives
in the middle of that, so there the handler takes the steps too, unless a second Ctrl-C has come. The steps wait for
other threads, and the interrupted code may hold a lock that those need, such as one of `threading` or `logging`. So
that signal is postponed until the main thread itself waits.
"""

from __future__ import annotations

import _signal  # type: ignore[import-not-found]
import atexit
import contextlib
import math
import os
import signal
import sys
import threading
import weakref
from typing import TYPE_CHECKING

from tenure._process.clock import now_s
from tenure._process.fork_gate import get_logger
from tenure._process.forks import PerProcess
from tenure._process.greenlets import unpatched
from tenure._process.servers import KNOWN
from tenure._process.stacks import is_called_by, main_stack, stack_of

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import FrameType

__all__ = ["closing", "finish", "finishing_work", "giving_back", "pausing_work", "prepare", "take", "watch_sigterm"]

with contextlib.suppress(RuntimeError):  # the main thread has ended already
    import concurrent.futures.thread  # noqa: F401 - the later hook runs first, and this adds that of the pools

logger = get_logger("tenure.background")

IS_FREE_THREADED = "t" in getattr(sys, "abiflags", "")
IDLE_POOLS_S = 0.5  # in which Python joins the threads of idle pools
POSTPONEMENT_S = 0.05
MAX_POSTPONEMENTS = 20  # a main thread that never waits must end too

start_new_thread = unpatched("_thread", "start_new_thread")  # it needs no lock of `threading`
sleep = unpatched("time", "sleep")
thread_id = unpatched("_thread", "get_ident")  # not that of `waiting`, which would make the keeper import asyncio

# Modules add their steps when they are imported. A step may be called repeatedly, and in a child that has not used it.
pausing_work: list[Callable[[], object]] = []
finishing_work: list[Callable[[], object]] = []
giving_back: list[Callable[[], object]] = []
closing: list[Callable[[], object]] = []  # the exit hooks that close members; the latest runs first, as in `atexit`


class Ending:
    """The exit hooks of one process.

    Attributes:
        has_begun: whether the main thread has ended.
        outlasts_sigterm: whether this is a worker that is exiting already, and takes its steps despite a SIGTERM.
    """

    def __init__(self) -> None:
        self.has_begun = self.outlasts_sigterm = False
        self._paused_until = 0.0
        self._interrupted: list[tuple[FrameType, int]] = []  # the frame and instruction of each postponed SIGTERM
        with contextlib.suppress(RuntimeError):  # the main thread has ended already
            threading._register_atexit(self._after_main_thread)  # type: ignore[attr-defined]
        atexit.register(finish)
        if (multiprocessing := sys.modules.get("multiprocessing")) and multiprocessing.parent_process():
            from multiprocessing.util import Finalize

            Finalize(None, self._after_target, exitpriority=-50)  # its forked children skip `atexit`

    def is_pausing(self) -> bool:
        """Whether no new work may begin, because the program may be about to end."""
        return now_s() < self._paused_until

    def postpone_sigterm(self, frame: FrameType) -> bool:
        """Have SIGTERM sent again, unless the last one has interrupted the same instruction. Returns whether it is."""
        position = (frame, frame.f_lasti)
        if position in self._interrupted[-1:] or len(self._interrupted) >= MAX_POSTPONEMENTS:
            return False
        self._interrupted.append(position)
        try:
            start_new_thread(send_sigterm_later, (thread_id(),))
        except RuntimeError:  # the interpreter starts no more threads
            return False
        return True

    def _after_main_thread(self) -> None:
        self.has_begun = True
        if goes_on():
            return
        if not has_pool():
            take(finishing_work)
            return
        self._paused_until = math.inf
        atexit.register(take, finishing_work)  # the latest hook runs first
        take(pausing_work)
        self._paused_until = now_s() + IDLE_POOLS_S

    def _after_target(self) -> None:
        self.has_begun = True
        if has_pool() and not goes_on():
            threading._shutdown()  # type: ignore[attr-defined]  # `multiprocessing` may wait for the pools only later
        if not goes_on():
            finish()


def pool_threads() -> list[threading.Thread]:
    return [
        *getattr(sys.modules.get("concurrent.futures.thread"), "_threads_queues", ()),
        *getattr(sys.modules.get("concurrent.futures.process"), "_threads_wakeups", ()),
    ]


def has_pool() -> bool:
    return not set(pool_threads()).isdisjoint(threading.enumerate())


def goes_on() -> bool:
    """Whether the program has threads that Python waits for, other than those of its pools."""
    pooled, ours = pool_threads(), (threading.current_thread(), threading.main_thread())
    return any(not one.daemon and one not in ours and one not in pooled for one in threading.enumerate())


def take(steps: list[Callable[[], object]]) -> None:
    """Call each step, and log its error."""
    for step in steps:
        try:
            step()
        except KeyboardInterrupt:
            endings.get().outlasts_sigterm = False
            raise
        except Exception:
            logger.exception("a step of tenure's exit has failed")


def finish() -> None:
    """Take both steps. An exit hook that closes a member calls this first, since the order of hooks is not known."""
    take(finishing_work)
    take(giving_back)


endings = PerProcess(Ending)
watched_handlers = PerProcess(set[int])  # the ids of SIGTERM's handlers, while those live
has_told = PerProcess(list[bool])  # not empty once a warning would be repeated, or come too late


def prepare() -> Ending:
    """Install the exit hooks. Call it before the process takes work or a lock."""
    watch_sigterm()
    return endings.get()


def watch_sigterm() -> None:
    """Notice when the present handler of SIGTERM is dropped. Any thread; call it again, as a server may start later."""
    watched = watched_handlers.get()
    if watched and IS_FREE_THREADED and threading.get_ident() != threading.main_thread().ident:
        return  # without the GIL, `getsignal` can crash while the main thread frees the handler
    [key] = map(id, map(_signal.getsignal, [signal.SIGTERM]))  # in one instruction: a reference would delay the drop
    if key not in watched and callable(handler := signal.getsignal(signal.SIGTERM)):
        watched.add(id(handler))
        told = has_told.get()
        with contextlib.suppress(TypeError):  # it allows no weak reference
            weakref.finalize(handler, after_handler, id(handler), watched, told).atexit = False
        if not told and replaces_uvicorns(handler):
            told.append(True)
            logger.warning(
                "the application has replaced uvicorn's handler of SIGTERM, so a stop may cut scheduled runs off and "
                "leave locks taken: close the store at the end of the application's lifespan"
            )


def replaces_uvicorns(handler: object) -> bool:
    server = getattr(sys.modules.get("uvicorn.server"), "Server", object)
    if not hasattr(server, "capture_signals") or isinstance(getattr(handler, "__self__", None), server):
        return False  # before 0.29, uvicorn raises no signal
    return os.getpid() != 1 and is_called_by(main_stack(), "uvicorn.server")


def after_handler(key: int, watched: set[int], told: list[bool]) -> None:
    watched.discard(key)
    if is_called_by(frames := stack_of(sys._getframe(1)), *KNOWN.raising):
        told.append(True)
        if (ending := endings.if_made()) is not None and is_called_by(frames, *KNOWN.working):
            servers = (frame.f_locals.get("self") for frame in frames if is_called_by([frame], *KNOWN.raising))
            if any(getattr(server, "force_exit", False) for server in servers):
                return  # a second Ctrl-C has come
            ending.outlasts_sigterm = True
        if signal.getsignal(signal.SIGTERM) == signal.SIG_DFL and os.getpid() != 1:  # the kernel spares PID 1
            signal.signal(signal.SIGTERM, end_by_sigterm)


def send_sigterm_later(thread: int) -> None:
    sleep(POSTPONEMENT_S)
    signal.pthread_kill(thread, signal.SIGTERM)


def end_by_sigterm(number: int, frame: FrameType | None) -> None:
    is_exiting = (ending := endings.if_made()) is not None and ending.outlasts_sigterm
    is_from_server = is_called_by(stack_of(frame), *KNOWN.raising)
    if is_exiting and not is_from_server and frame is not None and endings.get().postpone_sigterm(frame):
        return
    try:
        signal.signal(number, lambda *_: None)  # systemd and the server's parent may each send one
        if is_exiting:
            signal.signal(signal.SIGINT, signal.default_int_handler)  # that of asyncio would only cancel a task
        if is_exiting or is_from_server:  # else the program may have gone on
            finish()
            take(closing[::-1])
    finally:
        signal.signal(number, signal.SIG_DFL)
        signal.raise_signal(number)
