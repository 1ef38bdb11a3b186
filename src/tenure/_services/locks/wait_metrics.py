"""`WaitRecorder`: measures how long a caller waits for a lock, for the metrics and as an OpenTelemetry span."""

from typing import Any

from tenure._api import tracing
from tenure._api.activity import activity_of, count
from tenure._api.lock_names import split_stored_name
from tenure._process.clock import now_s
from tenure.errors import LockHeld
lazy from tenure._services.locks.acquisitions import LockOptions

METHOD_NAMES = {"role": "elected", "ephemeral key": "ephemeral"}  # a span is named after the store's method


class WaitRecorder:
    """A context manager that records one attempt to acquire a lock, its duration, and whether it timed out."""

    __slots__ = ("_activity", "_began", "_span")

    def __init__(self, options: LockOptions) -> None:
        self._activity = activity_of(options.backend)
        self._began = now_s()
        self._span = tracing.NO_SPAN
        if tracing.tracer() is not None:
            kind, name = split_stored_name(options.name)
            attributes = {"tenure.lock.name": name.decode(errors="backslashreplace")}
            self._span = tracing.client_span(METHOD_NAMES.get(kind, kind), attributes)

    def __enter__(self) -> None:
        self._span.__enter__()

    def __exit__(self, kind: Any, error: BaseException | None, traceback: Any) -> None:
        activity = self._activity
        count(activity.lock_attempts)
        count(activity.lock_wait_us, round((now_s() - self._began) * 1e6))
        if isinstance(error, LockHeld):
            count(activity.lock_timeouts)
        self._span.__exit__(kind, error, traceback)
