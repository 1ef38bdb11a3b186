"""Support for Celery's prefork pool. Celery itself is never imported.

The main process can fork at any time, and a child would inherit the locks of any job that was running. Schedules
declared in the main process therefore run in its children instead, just as they run in the workers under gunicorn.
"""

import sys
from typing import Any
lazy from collections.abc import Callable
lazy from types import FrameType

from tenure._process import exit_hooks
from tenure._process.stacks import is_called_by, module_of, running_frames

FORK_CALL_SITE = ("billiard.popen_fork", "_launch")  # the module and the function that fork a child
WORKER_MODULE = "celery.worker.worker"
COMMAND_MODULE = "celery.bin.celery"
PREFORK_MODULE = "celery.concurrency.prefork"

is_child = False


def prepare_child(start: Callable[[], object]) -> None:
    """Arrange for a new pool child to call `start` once it is set up. Must be called right after the fork."""
    if (signals := sys.modules.get("celery.signals")) is None:
        return

    def begin(**_: object) -> None:
        global is_child
        is_child = True
        start()

    def end(**_: object) -> None:
        exit_hooks.run_steps(exit_hooks.finish_steps)  # the child skips Python's exit hooks

    signals.worker_process_init.connect(begin, weak=False)
    signals.worker_process_shutdown.connect(end, weak=False)


def started_worker(frames: list[FrameType]) -> Any:
    """Return Celery's `WorkController` if it has started, otherwise None."""
    starts = (frame for frame in frames if module_of(frame) == WORKER_MODULE and frame.f_code.co_name == "start")
    return next((frame.f_locals.get("self") for frame in starts), None)


def has_started() -> bool:
    """Whether the pool may already have forked. If so, its children would miss schedules declared now."""
    return WORKER_MODULE in sys.modules and started_worker(running_frames()) is not None


def may_be_prefork_parent() -> bool:
    """Whether this is, or may become, the main process of a pool that always has at least one forked child."""
    if WORKER_MODULE not in sys.modules and COMMAND_MODULE not in sys.modules:
        return False
    frames = running_frames()
    if is_called_by(frames, "billiard.process._bootstrap"):
        return False
    if (worker := started_worker(frames)) is None:
        return is_called_by(frames, WORKER_MODULE) or (is_called_by(frames, COMMAND_MODULE) and "worker" in sys.argv)
    is_prefork = any(kind.__module__ == PREFORK_MODULE for kind in getattr(worker.pool_cls, "__mro__", ()))
    forks = is_prefork and getattr(worker, "pool_start_method", "fork") == "fork"
    return forks and getattr(worker, "min_concurrency", 1) != 0  # with `--autoscale=N,0`, an idle pool has no children
