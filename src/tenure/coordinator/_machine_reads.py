"""`MachineReads`: the slow paths of `Coordinator.read` and `Replicated.wait_for`, in blocking and asyncio versions.

A read first obtains an index from the lease check or from a quorum. It then locks the state machine in a consistent
state at or after that index, and calls the user's function. Any such state is recent enough, so the reader does not
need a new index after waiting for a command or a rollback.

`MachineReads` holds no reference to its coordinator, so that an unreferenced engine gets closed.
"""

import asyncio
from typing import Any
lazy from collections.abc import Callable

from tenure._api.commands import max_age_s
from tenure._core.state_lock import BUSY
from tenure._process.clock import now_s
from tenure._process.fork_gate import get_logger
from tenure.config import as_seconds
from tenure.coordinator._capabilities import async_api_of
from tenure.errors import Closed, InvalidArgument, Timeout
lazy from tenure.config import Duration
lazy from tenure.engine._machines.guarded_machine import GuardedMachine
lazy from tenure.engine.protocol import Engine

logger = get_logger("tenure.coordinator")


NESTED_READ_ONLY = -1


class MachineReads:
    """Runs reads against one coordinator's state machine. Thread-safe."""

    def __init__(self, engine: Engine, machine: GuardedMachine, try_local_read: Callable[[], int | None]) -> None:
        self._engine = engine
        self._machine = machine
        self._try_local_read = try_local_read
        self._try_call = machine.lock.try_call
        self._is_closed = False

    def read[T](self, function: Callable[[Any], T], timeout: Duration | None, max_age: Duration | None) -> T:
        """See `Coordinator.read`."""
        began_s = now_s()
        deadline_s, index = began_s + self._resolve_timeout_s(timeout), self._local_index(max_age)
        result: T = self._try_call(function, NESTED_READ_ONLY if index is None else index)
        if result is BUSY and index is None:
            index = self._engine.linearizable_read(timeout=deadline_s - now_s())
            result = self._try_call(function, index)
        return self._read_when_free(function, index, began_s, deadline_s) if result is BUSY else result

    def _read_when_free[T](
        self, function: Callable[[Any], T], index: int | None, began_s: float, deadline_s: float
    ) -> T:
        assert index is not None
        result: T = self._try_call(function, index)
        try:
            while result is BUSY:
                if self._machine.has_stopped():  # let the engine raise an error that says why it stopped
                    self._engine.linearizable_read(timeout=self._left_s(deadline_s))
                self._machine.wait(index, began_s, self._left_s(deadline_s))
                result = self._try_call(function, index)
        finally:
            self._machine.stop_waiting(began_s)
        return result

    async def read_async[T](
        self, function: Callable[[Any], T], timeout_s: Duration | None, max_age: Duration | None
    ) -> T:
        """See `AsyncCoordinator.read`."""
        began_s = now_s()
        deadline_s, index = began_s + self._resolve_timeout_s(timeout_s), self._local_index(max_age)
        result: T = self._try_call(function, NESTED_READ_ONLY if index is None else index)
        if result is BUSY and index is None:
            index = await async_api_of(self._engine).linearizable_read(timeout=deadline_s - now_s())
            result = self._try_call(function, index)
        return await self._read_when_free_async(function, index, began_s, deadline_s) if result is BUSY else result

    async def _read_when_free_async[T](
        self, function: Callable[[Any], T], index: int | None, began_s: float, deadline_s: float
    ) -> T:
        assert index is not None
        result: T = self._try_call(function, index)
        try:
            while result is BUSY:
                if self._machine.has_stopped():
                    await async_api_of(self._engine).linearizable_read(timeout=self._left_s(deadline_s))
                await self._machine.wait_async(index, began_s, self._left_s(deadline_s))
                result = self._try_call(function, index)
        finally:
            self._machine.stop_waiting(began_s)
        return result

    def wait_for[T](self, function: Callable[[Any], T], timeout_s: float, max_age: Duration | None) -> T:
        """See `Replicated.wait_for`. Only the first read needs a freshness check, since every later state is newer."""
        deadline_s, seen = now_s() + timeout_s, self._machine.version
        result = self.read(function, timeout_s, max_age)
        while not result:
            while not (has_changed := self._change_predicate(seen))():
                self._machine.changes.wait(has_changed, self._change_wait_left_s(deadline_s))
            self._change_wait_left_s(deadline_s)
            seen = self._machine.version
            result = self._read_when_free(function, self._machine.newest_index, now_s(), deadline_s)
        return result

    async def wait_for_async[T](self, function: Callable[[Any], T], timeout_s: float, max_age: Duration | None) -> T:
        """See `AsyncReplicated.wait_for`."""
        deadline_s, seen = now_s() + timeout_s, self._machine.version
        result = await self.read_async(function, timeout_s, max_age)
        while not result:
            await asyncio.sleep(0)  # let other tasks run, since the loop below never waits if writes keep arriving
            while not (has_changed := self._change_predicate(seen))():
                await self._machine.changes.wait_async(has_changed, self._change_wait_left_s(deadline_s))
            self._change_wait_left_s(deadline_s)
            seen = self._machine.version
            result = await self._read_when_free_async(function, self._machine.newest_index, now_s(), deadline_s)
        return result

    def _change_predicate(self, seen: int) -> Callable[[], bool]:
        return lambda: self._machine.version > seen or self._is_closed or self._machine.has_stopped()

    def _change_wait_left_s(self, deadline_s: float) -> float:
        """Return the time left to wait for a change. Raises on timeout, or if the member is closed or has stopped."""
        if self._is_closed:
            raise Closed("the member was closed before the function returned a true result")
        if self._machine.has_stopped():  # let the engine raise an error that says why it stopped
            self._engine.linearizable_read()
        if (left_s := deadline_s - now_s()) <= 0:
            raise Timeout("timed out before the function passed to wait_for returned a true result")
        return left_s

    def check_not_in_read(self, call: str) -> None:
        """Raise if called from inside `read`, where waiting for a command to be applied would deadlock."""
        if self._machine.lock.is_reading():
            raise InvalidArgument(
                f"{call} cannot be called inside a function passed to read, since no command is applied until that "
                "function returns; call it afterwards"
            )

    def close(self) -> None:
        """Make later reads raise `Closed`."""
        self._is_closed = True
        self._machine.changes.notify()

    def _resolve_timeout_s(self, timeout: Duration | None) -> float:
        return self._machine.call_timeout_s if timeout is None else as_seconds("timeout", timeout)

    def _local_index(self, max_age: Duration | None) -> int | None:
        """Return an index to read at, or None if the read has to be confirmed by a quorum."""
        if self._is_closed:
            raise Closed("the coordinator is closed")
        if self._machine.is_inside_apply():  # called from a command, where a quorum read would deadlock
            raise reentrant_read_error()
        timeout_s = 0.0 if max_age is None else max_age_s(max_age)
        index = self._try_local_read()
        if index is None and timeout_s > 0:
            index = self._machine.recent_index(timeout_s)
        return index

    def _left_s(self, deadline_s: float) -> float:
        """Return the time left to wait for the state machine. Raises on timeout, or if called on the apply thread."""
        if self._machine.is_apply_thread():
            raise reentrant_read_error()
        if (left_s := deadline_s - now_s()) <= 0:
            raise Timeout(
                "timed out waiting for the state machine: a command, a restore or a rollback is running, "
                "or a command is waiting for another reader's function to return"
            )
        return left_s


def reentrant_read_error() -> InvalidArgument:
    """Log and return the error for a `read` from inside the state machine.

    The error must subclass `Refused`, so that Raft logs from earlier releases replay the same way. The rollback code
    normally reports a failed command, but a refusal causes no rollback, so this function calls the logger itself.
    """
    message = "read cannot be called by the state machine itself; access its attributes directly"
    logger.error(
        "%s. The command is treated as refused, but its changes are not rolled back",
        message,
        stack_info=True,
        extra={"event": "read_in_apply"},
    )
    return InvalidArgument(message)
