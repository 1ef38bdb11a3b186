"""`MappedBackend`: the store of an attached process, which reads the member's memory.

Under the lease a read needs nothing else; without it, a fence goes over the socket first (rule A11). The inherited
reads remain for a key whose expiry the leader must decide, and for a process that cannot map the store (rule A10).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from tenure._forks import PerProcess
from tenure._store.lease_reads import ReaderCell
from tenure._store.reading import UNDECIDED
from tenure.coordinator import commands
from tenure.coordinator.alarm import Alarm, Watch
from tenure.coordinator.clock import now_s
from tenure.coordinator.commands import deadline_of, left_of
from tenure.coordinator.cursors import check_cursor_async, with_checked_cursor
from tenure.coordinator.sharing.socket_backend import Attempts, SocketBackend
from tenure.engine.outcome import Call
from tenure.errors import Closed

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

    from tenure._store.attached import Reader
    from tenure.coordinator.arguments import MemberArguments
    from tenure.coordinator.backend import HeldState
    from tenure.coordinator.sharing.directory import SharedDirectory
    from tenure.coordinator.watching import Change, Place

__all__ = ["MappedBackend"]

PASS_S = 0.001  # the member may answer a fence before the end of the pass in which it exports that index


class MappedBackend(SocketBackend):
    """One `tenure.open(..., shared=True)`. After a takeover or a fork, its next read picks up the new mapping."""

    def __init__(self, directory: SharedDirectory, arguments: MemberArguments, *, is_copy: bool = False) -> None:
        self._cell = ReaderCell()
        self.lease_source = (None, self._cell)
        self._alarm = PerProcess(lambda: Alarm(self._watched))
        self._missing: tuple[object, float] | None = None  # which holder watchers have lost, and when
        super().__init__(directory, arguments, is_copy=is_copy)

    def close(self, *, graceful: bool = True, timeout: float | None = None) -> None:
        """See `SharedStore.close`."""
        try:
            super().close(graceful=graceful, timeout=timeout)
        finally:
            self._cell.reader = None

    def refresh_lease_source(self) -> None:
        """See `Backend`."""
        self._reader()

    def _reader(self) -> Reader | None:
        """Return the reader of a living member, if there is one now, and let the compiled reads use it."""
        self.check()
        reader = self._cell.reader
        if reader is not None and reader.alive:
            return reader
        attachment = self.link().attachment
        reader = None if attachment is None else attachment.lend_reader(self._cell)
        if self.is_closed():  # by another thread, meanwhile
            self._cell.reader = None
        return reader if reader is not None and reader.alive else None

    def _is_unmapped(self) -> bool:
        attachment = self.link().attachment
        return attachment is not None and not attachment.mapped

    def _under_lease(self) -> Reader | None:
        reader = self._reader()
        return reader if reader is not None and reader.try_lease_read() is not None else None

    def _at(self, index: int) -> Reader | None:
        """The holder may have changed since the fence, and a new one may still be replaying its log."""
        reader = self._reader()
        return reader if reader is not None and reader.wait_applied(index, PASS_S) else None

    def _watched(self) -> Reader | None:
        if self._is_unmapped():
            raise Closed("the member has moved to a process whose memory this one cannot read: watch again")
        welcome = self.link().welcome  # stands for the latest holder
        if (reader := self._reader()) is not None:
            self._missing = None
        elif (missing := self._missing) is None or missing[0] is not welcome:
            self._missing = (welcome, now_s())
        elif now_s() - missing[1] > welcome["call_timeout_s"]:
            raise Closed("the member has ended, and no process has taken over within call_timeout_s")
        return reader

    def _watch(self, reader: Reader, first: bytes, end: bytes | None, after: Place) -> Watch:
        watch = Watch(reader, first, end, after)
        self.link().watches[watch] = None
        return watch

    def count(self) -> int:
        """See `Backend`. It takes a fence, since a new holder begins with an older state."""
        reader = self._fenced(None)
        return super().count() if reader is None else reader.count()

    def state_hash(self) -> int:
        """See `Backend`."""
        reader = self._reader()
        return super().state_hash() if reader is None else reader.state_hash

    def date_ms(self) -> int:
        """See `Backend`."""
        reader = self._reader()
        return super().date_ms() if reader is None else reader.date_ms()

    def hold_now(self, database: int, *, fenced: bool) -> HeldState | None:
        """See `Backend`."""
        reader = self._under_lease() if fenced else self._reader()
        if reader is None:
            return None
        state = reader.hold()
        return state if not fenced or state.is_settled(database) else None

    # ---------------------------------------------------------------------------------------------------------- threads

    def _fenced(self, deadline: float | None) -> Reader | None:
        """Return a reader that shows every acknowledged write; None if this process cannot have one."""
        reader = self._under_lease()
        while reader is None and not self._is_unmapped():
            reader = self._at(self.fence(left_of(deadline)))
        return reader

    def get(self, key: bytes, timeout_s: float | None) -> bytes | None:
        """See `Backend`."""
        reader = self._fenced(deadline := deadline_of(timeout_s))
        if reader is not None and (found := reader.get(key, False)) is not UNDECIDED:
            return found
        return super().get(key, left_of(deadline))

    def get_many(self, keys: list[bytes], timeout_s: float | None) -> list[bytes | None]:
        """See `Backend`."""
        reader = self._fenced(deadline := deadline_of(timeout_s))
        if reader is not None and (found := reader.get_many(keys, False)) is not UNDECIDED:
            return found
        return super().get_many(keys, left_of(deadline))

    def ttl_ms(self, key: bytes, timeout_s: float | None) -> int | None:
        """See `Backend`."""
        reader = self._fenced(deadline := deadline_of(timeout_s))
        if reader is not None and (found := reader.ttl_ms(key, False)) is not UNDECIDED:
            return found
        return super().ttl_ms(key, left_of(deadline))

    def hold(self, timeout_s: float | None, database: int = 0) -> HeldState:
        """See `Backend`."""
        reader = self._fenced(deadline := deadline_of(timeout_s))
        if reader is not None:
            if (state := reader.hold()).is_settled(database):
                return state
            Attempts(self, Call.READ, left_of(deadline)).run(commands.settle_all(database))
            reader = self._fenced(deadline)
        return super().hold(timeout_s, database) if reader is None else reader.hold()

    def changes(self, first: bytes, end: bytes | None, after: Place) -> Iterator[Change]:
        """See `Backend`."""
        reader = self._reader() or self._fenced(None)
        if reader is None:
            return super().changes(first, end, after)
        changes = self._alarm.get().changes(self._watch(reader, first, end, after))
        return with_checked_cursor(self, reader, after, changes)

    # ---------------------------------------------------------------------------------------------------------- asyncio

    async def _fenced_for_asyncio(self, deadline: float | None) -> Reader | None:
        reader = self._under_lease()
        while reader is None and not self._is_unmapped():
            reader = self._at(await self.fence_for_asyncio(left_of(deadline)))
        return reader

    async def get_for_asyncio(self, key: bytes, timeout_s: float | None) -> bytes | None:
        """See `Backend`."""
        reader = await self._fenced_for_asyncio(deadline := deadline_of(timeout_s))
        if reader is not None and (found := reader.get(key, False)) is not UNDECIDED:
            return found
        return await super().get_for_asyncio(key, left_of(deadline))

    async def get_many_for_asyncio(self, keys: list[bytes], timeout_s: float | None) -> list[bytes | None]:
        """See `Backend`."""
        reader = await self._fenced_for_asyncio(deadline := deadline_of(timeout_s))
        if reader is not None and (found := reader.get_many(keys, False)) is not UNDECIDED:
            return found
        return await super().get_many_for_asyncio(keys, left_of(deadline))

    async def ttl_ms_for_asyncio(self, key: bytes, timeout_s: float | None) -> int | None:
        """See `Backend`."""
        reader = await self._fenced_for_asyncio(deadline := deadline_of(timeout_s))
        if reader is not None and (found := reader.ttl_ms(key, False)) is not UNDECIDED:
            return found
        return await super().ttl_ms_for_asyncio(key, left_of(deadline))

    async def hold_for_asyncio(self, timeout_s: float | None, database: int = 0) -> HeldState:
        """See `Backend`."""
        reader = await self._fenced_for_asyncio(deadline := deadline_of(timeout_s))
        if reader is not None:
            if (state := reader.hold()).is_settled(database):
                return state
            await Attempts(self, Call.READ, left_of(deadline)).run_for_asyncio(commands.settle_all(database))
            reader = await self._fenced_for_asyncio(deadline)
        return await super().hold_for_asyncio(timeout_s, database) if reader is None else reader.hold()

    async def changes_for_asyncio(self, first: bytes, end: bytes | None, after: Place | None) -> AsyncIterator[Change]:
        """See `Backend`."""
        place = (await self.hold_for_asyncio(None)).version if after is None else after
        await check_cursor_async(self, place)
        reader = self._reader() or await self._fenced_for_asyncio(None)
        if reader is None:
            changes = super().changes_for_asyncio(first, end, place)
        else:
            changes = self._alarm.get().changes_for_asyncio(self._watch(reader, first, end, place))
        del reader  # it would keep the first holder's memory for as long as the watch lasts
        async for change in changes:
            yield change
