"""`Store`: a `NativeEngine` over a `KeyValueMachine`, with its `Coordinator` and its keys, as one object.

A program that needs more than `tenure.open` offers makes the engine itself and passes it to `Store`.
"""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, Any, Self, TypeVar

from tenure._store.machine import KeyValueMachine
from tenure.coordinator.coordinator import Coordinator
from tenure.coordinator.keyvalue import KeyValue
from tenure.engine.addresses import free_ports
from tenure.engine.cluster_name import UNNAMED
from tenure.engine.native import NativeEngine
from tenure.errors import AddressUnavailable, InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from tenure.coordinator.arguments import MemberArguments
    from tenure.engine.front_ends import FrontEndFactory

__all__ = ["Store", "free_addresses", "open_member"]

T = TypeVar("T")

ATTEMPTS = 5  # another process may take a free port before the member binds it


class Store(KeyValue):
    """A group's key-value store, backed by a member in this process. Closing it stops the member.

    Every call of `KeyValue` is here, and `aio` has the same calls to be awaited.

    Attributes:
        engine: the member: its status, its group, leadership.
        coordinator: commands and fences, for code that reads the state machine directly.
    """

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
            self._endpoints.close()  # first, so that the next process to open the directory finds their ports free
            self.coordinator.close(graceful=graceful, timeout=timeout)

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
            await self._end_services_for_asyncio()
        finally:
            await self.engine.aio.close()
        self.close()  # closes the rest of the coordinator

    def __repr__(self) -> str:
        return f"<Store of {self.engine!r}>"


def open_member(
    directory: str | os.PathLike[str], given: MemberArguments, front_ends: Sequence[FrontEndFactory] = ()
) -> Store:
    """Start a member in this process; see `tenure.open`."""
    members = given.members
    if members is not None and given.cluster is None:
        raise InvalidArgument('cluster: a name that all its members share is needed: cluster="shop"', field="cluster")
    member_id = 1 if given.member_id is None else given.member_id
    for attempt in range(ATTEMPTS):
        try:
            engine = NativeEngine(
                KeyValueMachine(),
                directory=directory,
                cluster_id=UNNAMED if given.cluster is None else given.cluster,
                member_id=member_id,
                members=free_addresses([member_id]) if members is None else members,
                listen=given.listen,
                redis=given.redis,
                redis_listen=given.redis_listen,
                redis_password=given.redis_password,
                config=given.config,
                front_ends=front_ends,
            )
            break
        except AddressUnavailable as error:
            if members is not None or error.address in (given.redis, given.redis_listen) or attempt == ATTEMPTS - 1:
                raise
    else:
        raise AssertionError("the last attempt returns or raises")
    try:
        if engine.configuration().voters == (member_id,):
            engine.wait_for_leader()
        store = Store(engine)
        if given.admin is not None:
            from tenure.admin.embedded import start_configured_endpoint

            store._endpoints.enter_context(start_configured_endpoint(engine, store.coordinator, given))
        return store
    except BaseException:
        engine.close(graceful=False)
        raise


def free_addresses(ids: Iterable[T]) -> dict[T, str]:
    """Return a free loopback address for each id. Another process may take it first, so be ready to retry."""
    wanted = list(ids)
    return {id: f"127.0.0.1:{port}" for id, port in zip(wanted, free_ports(len(wanted)), strict=True)}
