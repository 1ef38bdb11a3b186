"""`Store`: a `NativeEngine` over a `KeyValueMachine`, with its `Coordinator` and its keys, as one object.

A program that needs more than `tenure.open` offers makes the engine itself and passes it to `Store`.
"""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, Any, Self, cast

from tenure._api.keyvalue import KeyValue
from tenure._core.read_source import ReadHandle
from tenure._reopener import Reopener
from tenure._store.machine import KeyValueMachine
from tenure._store.native_reads import point_at_member
from tenure.coordinator.coordinator import Coordinator
from tenure.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Callable

    from tenure._core.read_source import ReadSource
    from tenure.coordinator._backend import MemberBackend
    from tenure.engine.native import NativeEngine

__all__ = ["Store"]


class Store(KeyValue):
    """A group's key-value store, backed by a member in this process. Closing it stops the member.

    Every call of `KeyValue` is here, and `aio` has the same calls to be awaited.

    Attributes:
        engine: the member: its status, its group, leadership.
        coordinator: commands and fences, for code that reads the state machine directly.

    When `tenure.open` opens a failed member again, both attributes are replaced.
    """

    _reopener: Reopener | None = None
    _read_source: ReadSource | None = None

    def __init__(self, engine: NativeEngine) -> None:
        """Own `engine`, whose state machine is a `KeyValueMachine`."""
        machine = engine.state_machine
        if not isinstance(machine, KeyValueMachine):
            raise InvalidArgument("engine: its state machine is not a KeyValueMachine", field="engine")
        self.engine = engine
        self._endpoints = contextlib.ExitStack()
        self.coordinator = Coordinator(engine)
        super().__init__(self.coordinator, machine)

    @property
    def holder_pid(self) -> int:
        """The id of the process that holds the member. In a shared store it may be another process, and may change."""
        return os.getpid()

    def close(self, *, graceful: bool = True, timeout: float | None = None) -> None:
        """Hand leadership over, finish what was accepted, and end the member; see `NativeEngine.close`."""
        try:
            self._end_services(timeout if graceful else 0)
        finally:
            self._stop_reopening()
            self._endpoints.close()  # first, so that the next process to open the directory finds their ports free
            self.coordinator.close(graceful=graceful, timeout=timeout)

    def _keep_open(self, open_next: Callable[[], Store]) -> None:
        """After a passing failure, take over the member of the store that `open_next` returns."""
        self._open_next = open_next
        self._read_source = self.engine._read_source
        self._reopener = Reopener(self)
        self._reopener.watch(self.engine)

    def _open_again(self) -> None:
        """See `Reopened`."""
        self._endpoints.close()
        self.engine._close_for_successor()
        opened = self._open_next()
        machine = cast("KeyValueMachine", opened.engine.state_machine)
        self.engine, self.coordinator, self._endpoints = opened.engine, opened.coordinator, opened._endpoints
        cast("MemberBackend", self._backend).move_to(opened.coordinator, machine)
        self._move_to(*self._backend.lease_source)
        if self._read_source is not None:
            point_at_member(self._read_source, self.engine._read_source, machine)
            self.engine._lifecycle.at_end(self._read_source.close)

    def _stop_reopening(self) -> None:
        if self._reopener is not None:
            self._reopener.stop()

    def _read_handle(self) -> ReadHandle:
        """The handle for `tenure_fence_from_object`. It follows a member that is opened again."""
        return super()._read_handle() if self._read_source is None else ReadHandle(self._read_source)

    def __enter__(self) -> Self:
        self.coordinator.check()
        return self

    def __exit__(self, *exc_info: Any) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        self.coordinator.check()
        return self

    async def __aexit__(self, *exc_info: Any) -> None:
        try:
            await self._end_services_async()
        finally:
            self._stop_reopening()
            await self.engine.aio.close()
        self.close()  # closes the rest of the coordinator

    def __repr__(self) -> str:
        return f"<Store of {self.engine!r}>"
