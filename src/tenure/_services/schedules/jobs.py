"""`Job`: calls a scheduled function once, in a thread (under gevent, a greenlet), and reports the outcome.

A *run* is one scheduled execution, and an *attempt* is one try at it. An interrupted run gets another attempt.
"""

import asyncio
import contextlib
import inspect
import math
import re
import threading
from concurrent import futures
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal, NamedTuple
lazy from collections.abc import Awaitable, Callable

from tenure._api import tracing
from tenure._api.deferred_bodies import is_deferred_call, warn_if_compiled_generator, wraps_generator
from tenure._process import exit_hooks
from tenure._process.clock import now_s
from tenure._process.fork_gate import get_logger
from tenure._process.forks import this_process
from tenure._process.lifespans import lifespans
from tenure._process.signatures import annotated_signature
from tenure.errors import Closed, InvalidArgument
from tenure.machine import text_of

logger = get_logger("tenure.schedules")

MAX_ERROR_LENGTH = 1000
LOOP_CHECK_INTERVAL_S = 0.5  # how often to check whether the event loop was closed
GENERATOR_ERROR = "function: cannot schedule a generator function: its body would never run"
RUN_ANNOTATION = re.compile(r"\bRun\b")


@dataclass(frozen=True, slots=True)
class Run:
    """Describes the current run. It is passed to scheduled functions that take an argument.

    Attributes:
        due: when the run was due. This is the same for all attempts.
        attempt: the attempt number, which is above 1 if earlier attempts were interrupted.
        token: the fencing token, higher than that of every earlier run and attempt.
        lost: an event that is set when another run may start concurrently, because this process has lost contact with
            the group, the time limit has passed, or the function has ended without finishing the run.
        stopping: an event that is set when the function should return, because the schedule is stopping or the time
            limit has passed.
    """

    due: datetime
    attempt: int
    token: int
    lost: threading.Event
    stopping: threading.Event
    _marks: set[str] = field(default_factory=set, init=False, repr=False, compare=False)

    def mark_interrupted(self) -> None:
        """Mark this run as unfinished, so that it is retried after the function returns.

        If `stopping` is set, the run is always restarted, even with `retry=False`. Otherwise the attempt is treated as
        if its process had died. A run that raises or exceeds its time limit still fails.
        """
        self._marks.add("handed back" if self.stopping.is_set() else "interrupted")


class Outcome(NamedTuple):
    """How an attempt ended.

    Two states allow another attempt. "interrupted" is treated as if the process had died. "handed back" means that the
    function was asked to stop, and called `Run.mark_interrupted`.
    """

    state: Literal["done", "failed", "interrupted", "handed back"]
    error: str | None = None


class Job:
    """One attempt at a run: a callable that calls the scheduled function and returns its `Outcome`.

    Attributes:
        thread: the thread or greenlet that calls the function.
        has_timed_out: whether the function's coroutine was cancelled at the time limit.
        paused_at: when the function was asked to stop because the main thread exited. Initially `math.inf`.
    """

    def __init__(
        self,
        name: str,
        call: Callable[[Run], Any],
        run: Run,
        loop: asyncio.AbstractEventLoop | None,
        time_limit_s: float,
    ) -> None:
        self.run = run
        self.thread: int | None = None
        self.has_timed_out = False
        self.paused_at = math.inf
        self._name = name
        self._call = call
        self._loop = loop
        self._time_limit_s = None if time_limit_s == math.inf else time_limit_s
        self._here = this_process().here
        self._began_before_exit = not exit_hooks.install_exit_hooks().has_begun
        self._began_at = now_s()

    def __call__(self) -> Outcome:
        """Run the function to completion and return the outcome. Exceptions are logged."""
        self.thread = threading.get_ident()
        try:
            with start_run_span(self._name, self.run):
                result = self._call(self.run)
                has_returned = not inspect.isawaitable(result) or self._await(result)
                if "handed back" in self.run._marks:
                    return Outcome("handed back")
                return Outcome("done" if has_returned and not self.run._marks else "interrupted")
        except BaseException as error:  # `sys.exit()` in a job must not end the schedule
            if not self._here[0]:
                raise  # in a child that the job forked, let the exception end the process
            if self._is_shutdown_error(error):
                logger.warning(
                    "schedule %r: shutdown interrupted the run due at %s: %s", self._name, self.run.due, error
                )
                return Outcome("interrupted")
            logger.exception("schedule %r: the run due at %s failed", self._name, self.run.due)
            return Outcome("failed", failure_text(error))

    def _is_shutdown_error(self, error: BaseException | None) -> bool:
        """Whether `error` was caused by the process shutting down, rather than by the function itself.

        Once the main thread has exited, Python rejects new work in thread pools, and later also refuses to start
        threads. An ASGI server runs the application's lifespan shutdown even earlier. After that, the function can fail
        with any kind of error, for example because its database has been closed.
        """
        if lifespans().has_stopped_since(self._began_at):
            return True
        if not (self._began_before_exit and exit_hooks.install_exit_hooks().has_begun):
            return False
        for _ in range(10):  # follow the exception chain, since libraries wrap errors
            if isinstance(error, Closed) or (isinstance(error, RuntimeError) and "shutdown" in text_of(error)):
                return True
            error = None if error is None else error.__cause__ or error.__context__
        return False

    def _await(self, awaitable: Awaitable[object]) -> bool:
        """Run the function's awaitable to completion. Returns False if the event loop cancels it or closes first."""
        coroutine = self._await_with_timeout(awaitable)
        if self._loop is None:
            error = asyncio.run(coroutine)
        else:
            try:
                task = asyncio.run_coroutine_threadsafe(coroutine, self._loop)
            except RuntimeError:  # the loop is closed
                coroutine.close()
                if inspect.iscoroutine(awaitable):
                    awaitable.close()
                return False
            while not task.done() and not self._loop.is_closed():
                futures.wait([task], LOOP_CHECK_INTERVAL_S)
            if not task.done() or task.cancelled():
                return False
            error = task.result()
        if error is not None:
            raise error
        return True

    async def _await_with_timeout(self, awaitable: Awaitable[object]) -> BaseException | None:
        """Await `awaitable`, and cancel it at the time limit.

        A `SystemExit` or a stray `CancelledError` is returned instead of raised, since raising it would stop the
        application's loop or cancel the task.
        """
        limit = asyncio.timeout(self._time_limit_s)
        try:
            async with limit:
                await awaitable
        except TimeoutError:
            if not limit.expired():
                raise
            self.has_timed_out = True
        except asyncio.CancelledError as error:
            if (task := asyncio.current_task()) is not None and task.cancelling():
                raise
            return error  # the cancellation came from something the job awaited, not from this task
        except SystemExit as error:
            return error
        return None


def start_run_span(name: str, run: Run) -> contextlib.AbstractContextManager[object]:
    """Return the OpenTelemetry span for one attempt at a run of the schedule `name`."""
    attributes = {"name": name, "due": run.due.isoformat(), "attempt": run.attempt}
    return tracing.application_span(
        f"run {name}", {f"tenure.schedule.{key}": value for key, value in attributes.items()}
    )


def failure_text(error: BaseException) -> str:
    """Format `error` for a failed run's record, truncating it if necessary."""
    return f"{type(error).__name__}: {text_of(error)}"[:MAX_ERROR_LENGTH]


def adapt_job_function(function: Callable[..., Any]) -> Callable[[Run], Any]:
    """Wrap `function` so that it can be called with a `Run`, whether or not it takes one.

    Raises `InvalidArgument` for a generator function, or for a function that needs other arguments. If a decorator
    wraps a generator function, the run fails instead, unless that decorator runs the generator.
    """
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise InvalidArgument(GENERATOR_ERROR, field="function")
    call = bind_run_parameter(function)
    return (lambda run: reject_unstarted(call(run), function)) if wraps_generator(function) else call


def reject_unstarted(result: Any, function: Callable[..., Any]) -> Any:
    """Return a job's result, or raise `InvalidArgument` if it is the unstarted generator that `function` wraps."""

    def check(value: Any) -> Any:
        if is_deferred_call(value, function):
            raise InvalidArgument(GENERATOR_ERROR, field="function")
        warn_if_compiled_generator(value, function, "schedule")
        return value

    async def check_when_done() -> Any:
        return check(await result)

    return check_when_done() if inspect.isawaitable(result) else check(result)


def bind_run_parameter(function: Callable[..., Any]) -> Callable[[Run], Any]:
    with contextlib.suppress(TypeError, ValueError):
        signature = annotated_signature(function)
        for name, parameter in signature.parameters.items():
            is_named = parameter.kind in (parameter.POSITIONAL_OR_KEYWORD, parameter.KEYWORD_ONLY)
            if is_named and is_run_parameter(parameter) and can_bind(signature, **{name: None}):
                is_first = parameter.kind is not parameter.KEYWORD_ONLY and name == next(iter(signature.parameters))
                return function if is_first else lambda run: function(**{name: run})  # noqa: B023 - the loop ends here
        if can_bind(signature):
            return lambda _: function()
        if can_bind(signature, None):
            return function
    raise InvalidArgument("function: a scheduled function must take either no arguments or a `Run`", field="function")


def is_run_parameter(parameter: inspect.Parameter) -> bool:
    hint = parameter.annotation
    if isinstance(hint, str):
        is_annotated = RUN_ANNOTATION.search(hint) is not None
    else:
        is_annotated = hint is Run or Run in getattr(hint, "__args__", ())
    return is_annotated or parameter.name == "run"


def can_bind(signature: inspect.Signature, /, *arguments: object, **named: object) -> bool:
    try:
        signature.bind(*arguments, **named)
    except TypeError:
        return False
    return True
