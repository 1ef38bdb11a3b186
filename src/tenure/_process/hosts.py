"""What tenure must know about the servers that it runs in: which process is their main one, and which will work."""

from __future__ import annotations

import os
import signal
import sys
import threading
import time
from typing import TYPE_CHECKING

from tenure._process import celery_pool
from tenure._process.clock import monotonic_s
from tenure._process.forks import in_uwsgi_workers, is_uwsgi_master
from tenure._process.greenlets import gevent_monkey
from tenure._process.servers import KNOWN
from tenure._process.stacks import is_called_by, module_of, running_frames, stack_of

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import FrameType

__all__ = [
    "block_uwsgi_signals",
    "has_threads",
    "in_workers",
    "is_booting",
    "is_main_process",
    "is_server_worker",
    "is_spawning",
    "loading_module",
    "may_keep_threads",
    "starves_greenlets",
    "still_runs",
    "unblock_signals",
]

ARBITER = "gunicorn.arbiter"
PENDING_S = 2.0

for_workers: list[Callable[[], object]] = []
this_worker: list[object] = []  # gunicorn's object for this process, if it was forked after our import
main_pids: set[int] = set()  # of gunicorn's main process, once that is known


def has_threads() -> bool:
    """Whether threads run between two requests. Before 2.0.27, uWSGI keeps the GIL unless it has `--enable-threads`."""
    return bool(getattr(sys.modules.get("uwsgi"), "has_threads", True))


def may_keep_threads() -> bool:
    """Whether a thread of ours may outlast the call that has started it."""
    return "uwsgi" not in sys.modules or (has_threads() and not is_uwsgi_master())


def block_uwsgi_signals() -> set[int]:
    """In a worker of uWSGI, keep the signals that end it away from this thread. Returns those that it has blocked.

    uWSGI's handlers run Python's exit in whichever thread gets the signal, and after a stall that may be any. Outside
    the main thread, that exit never reaches the hooks that release locks.
    """
    if "uwsgi" not in sys.modules or not may_keep_threads():
        return set()
    if threading.get_native_id() == os.getpid():  # the caller is a greenlet of the main thread
        return set()
    ending: set[int] = {signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM}
    return ending - signal.pthread_sigmask(signal.SIG_BLOCK, ending)


def unblock_signals(blocked: set[int]) -> None:
    """Undo `block_uwsgi_signals` in this thread. It would take a pending signal then, so the main thread goes first."""
    if blocked:
        deadline = monotonic_s() + PENDING_S
        while signal.sigpending() & blocked and monotonic_s() < deadline:
            time.sleep(0.001)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, blocked)


def is_main_process() -> bool:
    """Whether this is the main process of gunicorn or uWSGI. It reaps every child, so no job must run in it."""
    if is_uwsgi_master():
        return True
    if ARBITER not in sys.modules or this_worker:
        return False
    frames = [] if os.getpid() in main_pids else running_frames()
    if is_called_by(frames, ARBITER) and not is_called_by(frames, f"{ARBITER}.spawn_worker"):
        main_pids.add(os.getpid())  # it stays that, also while it spawns a worker
    return os.getpid() in main_pids


def starves_greenlets() -> bool:
    """Whether threads are greenlets here that will not run: gunicorn's main process waits without yielding."""
    monkey = gevent_monkey()
    return monkey is not None and monkey.is_module_patched("threading") and is_main_process()


def is_server_worker() -> bool:
    """Whether gunicorn or uvicorn has started this process as one of its workers. Importing them is not enough."""
    if ARBITER in sys.modules and os.environ.get("SERVER_SOFTWARE", "").startswith("gunicorn"):  # set by the arbiter
        return not is_main_process()
    return any(name in sys.modules for name in KNOWN.keeping) and is_called_by(running_frames(), *KNOWN.keeping)


def is_spawning(frames: list[FrameType]) -> bool:
    """Whether `multiprocessing` is still preparing this new process, as by importing its parent's script."""
    return is_called_by(frames, "multiprocessing.spawn") and not is_called_by(frames, "multiprocessing.process")


def in_workers(start: Callable[[], object]) -> None:
    """Have each worker that gunicorn, uWSGI or Celery forks from here call `start` when it begins. It must not wait."""
    if is_uwsgi_master():
        in_uwsgi_workers(start)
    elif start not in for_workers:
        for_workers.append(start)


def is_booting() -> bool:
    """Whether this is a new worker of gunicorn that does not serve yet. Until it does, gevent may still patch it."""
    return not all(getattr(worker, "booted", True) for worker in this_worker)


def after_fork() -> None:
    callers = (one for one in stack_of(sys._getframe().f_back) if not module_of(one).startswith("gevent."))
    if (caller := next(callers, None)) is None:
        return
    function = (module_of(caller), caller.f_code.co_name)
    if function == (ARBITER, "spawn_worker"):
        this_worker[:] = [caller.f_locals.get("worker")]
        begin_worker()
    elif function == celery_pool.FORKING and for_workers:
        celery_pool.prepare_child(begin_worker)


def begin_worker() -> None:
    for start in list(for_workers):  # noqa: PERF101 - a start may add another
        start()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=after_fork)


def loading_module() -> FrameType | None:
    """Return the outermost frame of a module that the caller's thread is importing, other than `__main__`.

    `__spec__._initializing` would not do: uWSGI and mod_wsgi load the application without it.
    """
    for frame in reversed(stack_of(sys._getframe(1))):
        name = frame.f_globals.get("__name__", "")
        is_module = frame.f_code.co_name == "<module>" and name not in {"__main__", "__mp_main__"}
        if is_module and getattr(sys.modules.get(name), "__dict__", None) is frame.f_globals:
            return frame
    return None


def still_runs(frame: FrameType) -> bool:
    """Whether the frame of a module has not ended, in whichever thread or greenlet."""
    try:
        frame.clear()  # the names of a module are not part of its frame
    except RuntimeError:
        return True
    return False
