"""Runs objects in child processes, to keep the measured code apart from the code that drives it.

`Remote` spawns a process, creates an object in it, and forwards calls over a pipe, one at a time. An exception in the
child is raised in the parent as `RemoteFailure`, with its traceback. The child exits when its parent does.
"""

import contextlib
import multiprocessing
import signal
import traceback
from typing import Any
lazy from collections.abc import Callable
lazy from multiprocessing.connection import Connection

CALL_TIMEOUT_S = 30.0
EXIT_TIMEOUT_S = 5.0


class RemoteFailure(RuntimeError):
    """A call in a child process raised an exception, or the process has exited."""


def serve(connection: Connection, factory: Callable[..., Any], arguments: tuple[Any, ...]) -> None:
    """Answer requests in the child process until the parent closes the pipe."""
    # Ctrl-C is sent to the whole process group. Ignore it, and let the parent stop this process.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    served = None
    try:
        try:
            served = factory(*arguments)
            connection.send((True, None))
        except Exception:  # noqa: BLE001 - reported to the parent
            connection.send((False, traceback.format_exc()))
            return
        while True:
            method, positional = connection.recv()
            try:
                answer = (True, getattr(served, method)(*positional))
            except Exception:  # noqa: BLE001 - as above
                answer = (False, traceback.format_exc())
            connection.send(answer)
    except EOFError, OSError:
        return
    finally:
        close = getattr(served, "close", None)
        if close is not None:
            close()


class Remote:
    """A proxy for an object in a child process. Not thread-safe."""

    def __init__(self, name: str, factory: Callable[..., Any], *arguments: Any) -> None:
        context = multiprocessing.get_context("spawn")
        self.name = name
        self._connection, theirs = context.Pipe()
        self._process = context.Process(target=serve, args=(theirs, factory, arguments), name=name, daemon=True)
        self._process.start()
        theirs.close()
        self._ready = False
        self._is_answer_late = False

    @property
    def pid(self) -> int:
        """The child's process id."""
        assert self._process.pid is not None
        return self._process.pid

    def call(self, method: str, *arguments: Any, timeout_s: float = CALL_TIMEOUT_S) -> Any:
        """Call `method(*arguments)` in the child, and return the result.

        Raises:
            RemoteFailure: the method raised an exception, or the process has exited.
            TimeoutError: the call took longer than `timeout_s`.
        """
        self.send(method, *arguments, timeout_s=timeout_s)
        return self.result(timeout_s)

    def send(self, method: str, *arguments: Any, timeout_s: float = CALL_TIMEOUT_S) -> None:
        """Start a call without waiting for its `result`."""
        if not self._ready:
            self.result(timeout_s)
            self._ready = True
        elif self._is_answer_late:
            with contextlib.suppress(RemoteFailure):  # discard the late reply to a call that timed out
                self.result(timeout_s)
        try:
            self._connection.send((method, arguments))
        except OSError as error:
            raise RemoteFailure(f"{self.name}: the process has exited: {error}") from None

    def result(self, timeout_s: float = CALL_TIMEOUT_S) -> Any:
        """Wait for the latest call, and return its result."""
        try:
            outcome = self._connection.recv() if self._connection.poll(timeout_s) else None
        except (EOFError, OSError) as error:
            raise RemoteFailure(f"{self.name}: the process has exited: {error!r}") from None
        self._is_answer_late = outcome is None
        if outcome is None:
            raise TimeoutError(f"{self.name}: no answer within {timeout_s:g} s")
        succeeded, answer = outcome
        if not succeeded:
            raise RemoteFailure(f"{self.name}: {answer}")
        return answer

    def hang_up(self) -> None:
        """Ask the process to exit, without waiting."""
        with contextlib.suppress(OSError):
            self._connection.close()

    def close(self) -> None:
        """Stop the process, and kill it if it does not exit in time."""
        self.hang_up()
        self._process.join(EXIT_TIMEOUT_S)
        if self._process.is_alive():
            self._process.kill()
            self._process.join()
        self._process.close()


def close_all(remotes: list[Remote]) -> None:
    """Stop the processes concurrently."""
    for remote in remotes:
        remote.hang_up()
    for remote in remotes:
        remote.close()
