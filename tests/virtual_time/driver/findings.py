"""Writes the trace, and collects a run's violations and counts."""

import collections
import errno
import logging
import sys
import threading
import traceback

from tests.virtual_time.driver import world

TRACE_FD = 2
INJECTED_ERRORS = (errno.EIO, errno.EMFILE, errno.ENOMEM, errno.ENOSPC)
MAX_DETAILS_CHARACTERS = 4000

violations: dict[tuple[str, str], str] = {}  # the details of the first occurrence of each check and subject
counts: collections.Counter[str] = collections.Counter()
events: dict[str, str] = {}  # the last log message of each event


class Abandoned(Exception):
    """The run cannot continue, and has already reported why."""


class Deliberate(Exception):
    """A workload raises this inside the product, so its appearance in the log is no violation."""


def write_to_trace(text: str) -> None:
    """Write without releasing the GIL, so that tracing lets no other thread run."""
    data = text.encode(errors="replace")
    world.with_gil.write(TRACE_FD, data, len(data))


def note(text: str) -> None:
    """Add a line to the trace, with the true time and the current node."""
    write_to_trace(f"{world.seconds():10.6f} [{world.current_node():2}] {text}\n")


def violation(check: str, details: object = "", *, subject: str = "") -> None:
    """Fail the run. `check` must be a literal string, and driver/planted must have a bug that provokes it."""
    if (check, subject) not in violations:
        violations[check, subject] = f"at {world.seconds():.3f} s: {details}"[:MAX_DETAILS_CHARACTERS]
        note(f"VIOLATION {check} {subject}: {details}")


def unexpected(error: BaseException) -> None:
    """Fail the run because of an exception, unless the current node's lack of resources explains it."""
    frames = traceback.extract_tb(error.__traceback__)
    node = world.nodes[world.current_node()]
    if node.lacks_threads_or_descriptors() and isinstance(error, MemoryError | OSError | RuntimeError):
        note(f"lacks resources: {error!r} in {[frame.name for frame in frames]}")
        return
    subject = f"{type(error).__name__} in {frames[-1].name}" if frames else type(error).__name__
    violation("unexpected exception", "".join(traceback.format_exception(error)), subject=subject)


def all_stacks() -> str:
    return "\n".join("".join(traceback.format_stack(frame, limit=5)) for frame in sys._current_frames().values())


def is_caused_by_simulation(error: BaseException) -> bool:
    """Whether the exception is the direct result of a fault. Without a fault, none of these can occur."""
    if isinstance(error, RuntimeError) and "can't start new thread" in str(error):
        return True
    return isinstance(error, Deliberate | MemoryError) or getattr(error, "errno", None) in INJECTED_ERRORS


class LogRecorder(logging.Handler):
    """Copies the product's log to the trace. A logged exception is a violation, unless it is a handled fault."""

    def handle(self, record: logging.LogRecord) -> None:  # unlike `emit`, this runs without the handler's lock
        note(f"{record.levelname} {record.getMessage()}")
        events[getattr(record, "event", "")] = record.getMessage()
        if record.exc_info:
            error = record.exc_info[1]
            # Apart from restarts, this logger shows only what a task or a callback has not handled.
            if record.name == "tenure.background" and not record.getMessage().endswith("is being restarted"):
                task = traceback.extract_tb(error.__traceback__)[0].name
                violation("a background task has died", "".join(traceback.format_exception(error)), subject=task)
            elif not is_caused_by_simulation(error):
                unexpected(error)


def on_unraisable_exception(report) -> None:
    # The event loop of a killed process is collected while it still seems to run.
    if "BaseEventLoop.__del__" not in f"{report.object!r} {report.err_msg}":
        unexpected(report.exc_value)


def on_thread_exception(report) -> None:
    details = "".join(traceback.format_exception(report.exc_value))
    violation("a thread has died", details, subject=f"{report.exc_type.__name__} in {report.thread.name}")


def record_logs_and_exceptions() -> None:
    logging.basicConfig(level=logging.INFO, handlers=[LogRecorder()])
    sys.unraisablehook = on_unraisable_exception
    threading.excepthook = on_thread_exception
