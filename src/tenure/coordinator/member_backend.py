"""`MemberBackend`: the store of a member in this process.

A read takes a fence (the lease, or else a quorum) and then reads the member's memory. If a key has expired only by this
machine's clock, the leader settles it first, so that no other member can show the key afterwards.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from tenure._store.reading import UNDECIDED
from tenure.coordinator import commands
from tenure.coordinator.alarm import Alarm, Watch
from tenure.coordinator.backend import Backend
from tenure.coordinator.commands import deadline_of, left_of
from tenure.coordinator.cursors import check_cursor_async, with_checked_cursor
from tenure.coordinator.dispatcher import awaited
from tenure.engine.group import GroupEngine
from tenure.engine.protocol import State
from tenure.errors import Closed, OutcomeUnknown, Timeout

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

    from tenure._store.machine import KeyValueMachine
    from tenure._store.reading import View
    from tenure.coordinator.backend import HeldState
    from tenure.coordinator.dispatcher import Dispatcher
    from tenure.coordinator.watching import Change, Place
    from tenure.engine.protocol import ProposalResult

__all__ = ["MemberBackend"]

NEVER_SETTLED = "the leader did not decide in time whether a key has expired"


class Member(NamedTuple):
    """A coordinator, and the machine that its fences cover."""

    coordinator: Dispatcher
    machine: KeyValueMachine


def watched_view(current: list[Member]) -> View:
    coordinator, machine = current[0]
    coordinator.check()
    if coordinator.engine.state in {State.CLOSED, State.FAILED}:
        raise Closed("the member has stopped: continue on another one, after the last change that you have seen")
    return machine.view


class MemberBackend(Backend):
    """A coordinator, and the machine that its engine applies commands to."""

    def __init__(self, coordinator: Dispatcher, machine: KeyValueMachine) -> None:
        self._current = [Member(coordinator, machine)]  # a list, so that the alarm need not refer to this object
        self._alarm = Alarm(partial(watched_view, self._current))
        self.move_to(coordinator, machine)

    def move_to(self, coordinator: Dispatcher, machine: KeyValueMachine) -> None:
        """Use the member that follows a failed one. A read takes its fence and its machine from one of the two."""
        self._current[0] = Member(coordinator, machine)
        self._coordinator = coordinator
        self.lease_source = (coordinator.fence, machine)

    def check(self) -> None:
        """See `Backend`."""
        self._coordinator.check()

    def obstacle(self) -> str:
        """See `Backend`."""
        engine = self._coordinator.engine
        return engine._calls.because() if isinstance(engine, GroupEngine) else ""

    def count(self) -> int:
        """See `Backend`."""
        return self._current[0].machine.count()

    def state_hash(self) -> int:
        """See `Backend`."""
        return self._current[0].machine.state_hash

    def date_ms(self) -> int:
        """See `Backend`."""
        return self._current[0].machine.date_ms()

    def hold_now(self, database: int, *, fenced: bool) -> HeldState | None:
        """See `Backend`."""
        coordinator, machine = self._current[0]
        if not fenced:
            coordinator.check()
        elif coordinator.try_lease_read() is None:
            return None
        state = machine.hold()
        return state if not fenced or state.is_settled(database) else None

    # ---------------------------------------------------------------------------------------------------------- threads

    def dispatch_once(self, request: bytes, *, timeout: float | None = None) -> ProposalResult:
        """See `Backend`."""
        return self._coordinator.dispatch_once(request, timeout=timeout)

    def get(self, key: bytes, timeout_s: float | None) -> bytes | None:
        """See `Backend`."""
        machine, deadline = self._fence(timeout_s)
        found = machine.get(key, False)
        if found is not UNDECIDED:
            return found
        self._settle(commands.settle((key,)), deadline)
        return machine.get(key, True)

    def get_many(self, keys: list[bytes], timeout_s: float | None) -> list[bytes | None]:
        """See `Backend`."""
        machine, deadline = self._fence(timeout_s)
        found = machine.get_many(keys, False)
        if found is not UNDECIDED:
            return found
        self._settle(commands.settle(keys), deadline)
        return machine.get_many(keys, True)

    def ttl_ms(self, key: bytes, timeout_s: float | None) -> int | None:
        """See `Backend`."""
        machine, deadline = self._fence(timeout_s)
        found = machine.ttl_ms(key, False)
        if found is not UNDECIDED:
            return found
        self._settle(commands.settle((key,)), deadline)
        return machine.ttl_ms(key, True)

    def hold(self, timeout_s: float | None, database: int = 0) -> HeldState:
        """See `Backend`."""
        machine, deadline = self._fence(timeout_s)
        state = machine.hold()
        if state.is_settled(database):
            return state
        self._settle(commands.settle_all(database), deadline)
        return machine.hold()

    def changes(self, first: bytes, end: bytes | None, after: Place) -> Iterator[Change]:
        """See `Backend`."""
        view = self._current[0].machine.view
        return with_checked_cursor(self, view, after, self._alarm.changes(Watch(view, first, end, after)))

    def _fence(self, timeout_s: float | None) -> tuple[KeyValueMachine, float | None]:
        """Begin a read. Returns the machine to read from, and the deadline."""
        coordinator, machine = self._current[0]
        deadline = deadline_of(timeout_s)
        if coordinator.try_lease_read() is None:
            coordinator.linearizable_read(timeout=timeout_s)
        return machine, deadline

    def _settle(self, request: bytes, deadline: float | None) -> None:
        try:
            self._coordinator.dispatch(request, timeout=left_of(deadline))
        except OutcomeUnknown as unknown:  # the caller only reads
            raise Timeout(NEVER_SETTLED) from unknown

    # ---------------------------------------------------------------------------------------------------------- asyncio

    def check_asyncio(self) -> None:
        """See `Backend`."""
        awaited(self._coordinator.engine)

    async def dispatch_once_for_asyncio(self, request: bytes, timeout_s: float | None) -> ProposalResult:
        """See `Backend`."""
        return await self._coordinator.dispatch_once_for_asyncio(request, timeout_s)

    async def get_for_asyncio(self, key: bytes, timeout_s: float | None) -> bytes | None:
        """See `Backend`."""
        machine, deadline = await self._fence_for_asyncio(timeout_s)
        found = machine.get(key, False)
        if found is not UNDECIDED:
            return found
        await self._settle_for_asyncio(commands.settle((key,)), deadline)
        return machine.get(key, True)

    async def get_many_for_asyncio(self, keys: list[bytes], timeout_s: float | None) -> list[bytes | None]:
        """See `Backend`."""
        machine, deadline = await self._fence_for_asyncio(timeout_s)
        found = machine.get_many(keys, False)
        if found is not UNDECIDED:
            return found
        await self._settle_for_asyncio(commands.settle(keys), deadline)
        return machine.get_many(keys, True)

    async def ttl_ms_for_asyncio(self, key: bytes, timeout_s: float | None) -> int | None:
        """See `Backend`."""
        machine, deadline = await self._fence_for_asyncio(timeout_s)
        found = machine.ttl_ms(key, False)
        if found is not UNDECIDED:
            return found
        await self._settle_for_asyncio(commands.settle((key,)), deadline)
        return machine.ttl_ms(key, True)

    async def hold_for_asyncio(self, timeout_s: float | None, database: int = 0) -> HeldState:
        """See `Backend`."""
        machine, deadline = await self._fence_for_asyncio(timeout_s)
        state = machine.hold()
        if state.is_settled(database):
            return state
        await self._settle_for_asyncio(commands.settle_all(database), deadline)
        return machine.hold()

    async def changes_for_asyncio(self, first: bytes, end: bytes | None, after: Place | None) -> AsyncIterator[Change]:
        """See `Backend`."""
        place = (await self.hold_for_asyncio(None)).version if after is None else after
        await check_cursor_async(self, place)
        async for change in self._alarm.changes_for_asyncio(Watch(self._current[0].machine.view, first, end, place)):
            yield change

    async def _fence_for_asyncio(self, timeout_s: float | None) -> tuple[KeyValueMachine, float | None]:
        coordinator, machine = self._current[0]
        deadline = deadline_of(timeout_s)
        if coordinator.try_lease_read() is None:
            coordinator.check()
            await awaited(coordinator.engine).linearizable_read(timeout=timeout_s)
        return machine, deadline

    async def _settle_for_asyncio(self, request: bytes, deadline: float | None) -> None:
        self._coordinator.check()
        try:
            await awaited(self._coordinator.engine).propose(request, timeout=left_of(deadline), **self._coordinator.how)
        except OutcomeUnknown as unknown:  # the caller only reads
            raise Timeout(NEVER_SETTLED) from unknown
