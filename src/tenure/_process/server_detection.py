"""Detects which application server tenure runs in, and whether this process is the main one or a worker."""

import os
import signal
import sys
import threading
import time
lazy from collections.abc import Callable
lazy from types import FrameType

from tenure._process import celery_pool
from tenure._process.clock import monotonic_s
from tenure._process.forks import call_in_uwsgi_workers, is_uwsgi_master
from tenure._process.greenlets import gevent_monkey
from tenure._process.servers import KNOWN
from tenure._process.stacks import is_called_by, main_stack, module_of, running_frames, stack_of

ARBITER_MODULE = "gunicorn.arbiter"
FORK_SERVER_MODULE = "multiprocessing.forkserver"
PENDING_S = 2.0

worker_callbacks: list[Callable[[], object]] = []
this_worker: list[object] = []  # gunicorn's worker object, if this process was forked after tenure was imported
main_pids: set[int] = set()  # the pid of gunicorn's main process, once known


def has_threads() -> bool:
    """Whether threads can run between requests. uWSGI versions before 2.0.27 require `--enable-threads` for this."""
    return bool(getattr(sys.modules.get("uwsgi"), "has_threads", True))


def may_keep_threads() -> bool:
    """Whether tenure may leave a thread running after the call that started it returns."""
    return "uwsgi" not in sys.modules or (has_threads() and not is_uwsgi_master())


def block_fatal_sigpipe() -> None:
    """Block SIGPIPE in this server thread if writing to a disconnected client would otherwise kill the process."""
    is_fatal = hasattr(signal, "SIGPIPE") and signal.getsignal(signal.SIGPIPE) == signal.SIG_DFL
    if is_fatal and threading.get_native_id() != os.getpid():  # not in a greenlet of the main thread
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGPIPE})


def block_uwsgi_signals() -> set[int]:
    """In a uWSGI worker, block the termination signals in this thread. Returns the newly blocked signals.

    uWSGI's handlers shut Python down in whichever thread receives the signal, which can be any thread if the process
    has stalled. A shutdown outside the main thread would skip the exit hooks that release locks.
    """
    if "uwsgi" not in sys.modules or not may_keep_threads():
        return set()
    if threading.get_native_id() == os.getpid():  # the caller is a greenlet of the main thread
        return set()
    ending: set[int] = {signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM}
    return ending - signal.pthread_sigmask(signal.SIG_BLOCK, ending)


def unblock_signals(blocked: set[int]) -> None:
    """Undo `block_uwsgi_signals` in this thread, after letting the main thread take any pending signal."""
    if blocked:
        deadline = monotonic_s() + PENDING_S
        while signal.sigpending() & blocked and monotonic_s() < deadline:
            time.sleep(0.001)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, blocked)


def is_main_process() -> bool:
    """Whether this is gunicorn's or uWSGI's main process, which must not run jobs: it would reap their subprocesses."""
    if is_uwsgi_master():
        return True
    if ARBITER_MODULE not in sys.modules or this_worker:
        return False
    frames = [] if os.getpid() in main_pids else running_frames()
    if is_called_by(frames, ARBITER_MODULE) and not is_called_by(frames, f"{ARBITER_MODULE}.spawn_worker"):
        main_pids.add(os.getpid())  # cache the result: while spawning a worker, the stack looks like a worker's
    return os.getpid() in main_pids


def is_fork_server() -> bool:
    """Whether this is the fork server of `multiprocessing`, which must not run jobs either.

    In recent versions of Python, it imports the program on behalf of its children.
    """
    return is_called_by(main_stack(), f"{FORK_SERVER_MODULE}.main") and not is_from_fork_server()


def is_from_fork_server() -> bool:
    """Whether the fork server of `multiprocessing` has forked this process."""
    return is_called_by(main_stack(), f"{FORK_SERVER_MODULE}._serve_one")


def is_gevent_arbiter() -> bool:
    """Whether this is gunicorn's main process under gevent. That process never yields to other greenlets."""
    monkey = gevent_monkey()
    return monkey is not None and monkey.is_module_patched("threading") and is_main_process()


def is_server_worker() -> bool:
    """Whether this process was started as a gunicorn or uvicorn worker, as opposed to merely importing the server."""
    # Set by the arbiter.
    if ARBITER_MODULE in sys.modules and os.environ.get("SERVER_SOFTWARE", "").startswith("gunicorn"):
        return not is_main_process()
    return any(name in sys.modules for name in KNOWN.keeping) and is_called_by(running_frames(), *KNOWN.keeping)


def is_spawning(frames: list[FrameType]) -> bool:
    """Whether `multiprocessing` is still setting up this process, for example by importing the parent's script."""
    return is_called_by(frames, "multiprocessing.spawn") and not is_called_by(frames, "multiprocessing.process")


def call_in_workers(start: Callable[[], object]) -> None:
    """Call `start`, which must not block, in each worker that gunicorn, uWSGI, Celery or a fork server forks here."""
    if is_uwsgi_master():
        call_in_uwsgi_workers(start)
    elif start not in worker_callbacks:
        worker_callbacks.append(start)


def is_booting() -> bool:
    """Whether this is a gunicorn worker that is still booting, and so may yet be patched by gevent."""
    return not all(getattr(worker, "booted", True) for worker in this_worker)


def after_fork() -> None:
    callers = (frame for frame in stack_of(sys._getframe().f_back) if not module_of(frame).startswith("gevent."))
    if (caller := next(callers, None)) is None:
        return
    function = (module_of(caller), caller.f_code.co_name)
    if function == (ARBITER_MODULE, "spawn_worker"):
        this_worker[:] = [caller.f_locals.get("worker")]
        begin_worker()
    elif function == celery_pool.FORK_CALL_SITE and worker_callbacks:
        celery_pool.prepare_child(begin_worker)
    elif function == (FORK_SERVER_MODULE, "main") and worker_callbacks:
        begin_once_set_up()


def begin_once_set_up() -> None:
    """In the fork server's new child, call `begin_worker` once `multiprocessing` has told it who its parent is."""
    from multiprocessing.util import register_after_fork

    pid = os.getpid()  # the child's own children inherit the registration
    register_after_fork(begin_worker, lambda begin: begin() if os.getpid() == pid else None)


def begin_worker() -> None:
    for start in list(worker_callbacks):  # noqa: PERF101 - a callback may register another
        start()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=after_fork)


def importing_frame() -> FrameType | None:
    """Return the frame of the outermost module that this thread is importing, or None. `__main__` does not count.

    `__spec__._initializing` is not enough: uWSGI and mod_wsgi load the application without setting it.
    """
    for frame in reversed(stack_of(sys._getframe(1))):
        name = frame.f_globals.get("__name__", "")
        is_module = frame.f_code.co_name == "<module>" and name not in {"__main__", "__mp_main__"}
        if is_module and getattr(sys.modules.get(name), "__dict__", None) is frame.f_globals:
            return frame
    return None


def is_still_running(frame: FrameType) -> bool:
    """Whether a module's frame is still executing, in any thread or greenlet."""
    try:
        frame.clear()  # harmless, since a module's globals are not stored in its frame
    except RuntimeError:
        return True
    return False
