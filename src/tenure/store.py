"""`Store`: the calls of `KeyValue` over a backend that it owns, and how both end.

This module loads no compiled code, because `tenure.connect` returns a `Store` too.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any, ClassVar, Self, cast

from tenure._api.commands import key_bytes
from tenure._api.keyvalue import KeyValue
from tenure.config import MAX_SECONDS, as_seconds
from tenure.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Callable

    from tenure._api.backend import Backend
    from tenure._api.commands import Key
    from tenure._core.read_source import ReadHandle
    from tenure._store.machine import KeyValueMachine
    from tenure.config import Duration
    from tenure.coordinator.coordinator import Coordinator
    from tenure.engine.native import NativeEngine

    class _StoreEngine(NativeEngine):
        """Tells type checkers which state machine the `NativeEngine` of a store has."""

        @property
        def state_machine(self) -> KeyValueMachine:
            """The keys and values of this member. Read from them after a fence."""


__all__ = ["Store", "WithoutMember"]


class Store(KeyValue):
    """A group's key-value store, as `tenure.open` and `tenure.connect` return it. Close it, or use it in `with`.

    Every call of `KeyValue` is here, and `aio` has the same calls to be awaited.

    Attributes:
        engine: the member, a `NativeEngine`: its status, its group, leadership. A connection has none.
        coordinator: commands and fences, for code that reads the state machine directly. Only a store whose member is
            not shared has one.

    When `tenure.open` opens a failed member again, both attributes are replaced.
    """

    engine: _StoreEngine
    coordinator: Coordinator
    # `tenure.open` sets these two.
    _before_close: Callable[[], None] | None = None  # ends what uses the member; it may be called repeatedly
    _lasting_handle: Callable[[], ReadHandle] | None = None  # follows a member that is opened again

    def __init__(self, engine: NativeEngine) -> None:
        """Own `engine`, whose state machine is a `KeyValueMachine`. This is for more than `tenure.open` offers."""
        from tenure._store.machine import KeyValueMachine
        from tenure.coordinator.coordinator import Coordinator

        machine = engine.state_machine
        if not isinstance(machine, KeyValueMachine):
            raise InvalidArgument("engine: its state machine is not a KeyValueMachine", field="engine")
        self.engine = cast("_StoreEngine", engine)
        self.coordinator = Coordinator(engine)
        self._own(self.coordinator._backend_over(machine))

    def _own(self, backend: Backend) -> None:
        """The constructor of each way ends here."""
        self._backend = backend
        super().__init__(backend, None)

    @property
    def holder_pid(self) -> int:
        """The id of the process that holds the member. In a shared store it may be another process, and may change."""
        return os.getpid()

    def of(self, key: Key) -> KeyValue:
        """Return the store of the group that owns `key`. With one group, that is this store.

        With several groups, snapshots, watches, settings and schedules need it. Its calls raise `SpansGroups` for the
        keys, locks and limits of other groups. See docs/groups.md.

        Args:
            key: text or bytes, usually only a `{tag}`.
        """
        key_bytes(key)  # so that a wrong argument shows with one group, too
        return self

    def close(self, *, graceful: bool = True, timeout: Duration | None = None) -> None:
        """Close the store: end its schedules, limits and locks, and then its member or its connections.

        Later calls raise `Closed`, but `close` may be repeated. The member of a shared store ends only in the process
        that holds it, and another process takes over.

        Args:
            graceful: whether scheduled runs and accepted writes may finish, and a leader hands leadership over.
            timeout: seconds for the scheduled runs, again for the locks, and again for the member; None: the usual
                limit of each.

        Raises:
            Timeout: the member has not stopped yet, because its disk does not respond.
        """
        timeout_s = None if timeout is None else min(as_seconds("timeout", timeout), MAX_SECONDS)
        try:
            self._end_services(timeout_s if graceful else 0)
        finally:
            self._end_companions()
            self._backend.close(graceful=graceful, timeout=timeout_s)

    def _end_companions(self) -> None:
        """They end first, so that the next process to open the directory finds the admin endpoint's port free."""
        if self._before_close is not None:
            self._before_close()

    def _read_handle(self) -> ReadHandle:
        """The handle for `tenure_fence_from_object`."""
        return super()._read_handle() if self._lasting_handle is None else self._lasting_handle()

    def __enter__(self) -> Self:
        self._backend.check()
        return self

    def __exit__(self, *exc_info: Any) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        return self.__enter__()

    async def __aexit__(self, *exc_info: Any) -> None:
        try:
            await self._end_services_async()
        finally:
            self._end_companions()
            await self._backend.close_async()
        self.close()  # nothing is left to wait for, but a subclass may have more to close

    def __repr__(self) -> str:
        return f"<Store of {self.engine!r}>"


class WithoutMember(Store):
    """The base of the stores that have no member, and so neither `engine` nor `coordinator`."""

    _no_member: ClassVar[str]  # the error's message, with `{}` for the attribute's name

    @property
    def engine(self) -> Any:  # type: ignore[override]
        """Raises `AttributeError`: this store has no member."""
        raise AttributeError(self._no_member.format("engine"))

    @property
    def coordinator(self) -> Any:  # type: ignore[override]
        """Raises `AttributeError`: this store has no member."""
        raise AttributeError(self._no_member.format("coordinator"))
