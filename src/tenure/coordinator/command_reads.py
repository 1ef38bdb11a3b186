"""The reads of a backend that cannot see a member's memory: each is a Redis command, fenced where it is served.

Members keep no state for such a reader. Each read of a snapshot names what was read before, and succeeds only if that
is unchanged. So all reads show one instant, even if different members serve them.
"""

from __future__ import annotations

import asyncio
import time
from abc import abstractmethod
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from tenure.coordinator.backend import Backend
from tenure.coordinator.commands import refusal
from tenure.coordinator.encoding import transaction
from tenure.coordinator.watching import Change
from tenure.errors import Timeout

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator, Sequence

    from tenure.coordinator.backend import HeldState
    from tenure.coordinator.watching import Place

__all__ = ["CommandReads"]

NO_KEY = -2  # a reply of PTTL
WHOLE = 0xFFFFFFFF  # in a cursor: after all changes of its version
SHORTEST_PAUSE_S, LONGEST_PAUSE_S = 0.002, 0.025  # between two polls of a watcher


class CommandReads(Backend):
    """A backend that reads by commands. A subclass carries them to a member."""

    @abstractmethod
    def read(self, words: Sequence[bytes], timeout_s: float | None) -> Any:
        """Return the reply to a command that changes nothing."""

    @abstractmethod
    async def read_for_asyncio(self, words: Sequence[bytes], timeout_s: float | None) -> Any:
        """See `read`."""

    def get(self, key: bytes, timeout_s: float | None) -> bytes | None:
        """See `Backend`."""
        value: bytes | None = self.read([b"GET", key], timeout_s)
        return value

    def get_many(self, keys: list[bytes], timeout_s: float | None) -> list[bytes | None]:
        """See `Backend`."""
        self.check()
        return list(self.read([b"MGET", *keys], timeout_s)) if keys else []

    def ttl_ms(self, key: bytes, timeout_s: float | None) -> int | None:
        """See `Backend`."""
        left_ms: int = self.read([b"PTTL", key], timeout_s)
        return None if left_ms == NO_KEY else left_ms

    async def get_for_asyncio(self, key: bytes, timeout_s: float | None) -> bytes | None:
        """See `Backend`."""
        value: bytes | None = await self.read_for_asyncio([b"GET", key], timeout_s)
        return value

    async def get_many_for_asyncio(self, keys: list[bytes], timeout_s: float | None) -> list[bytes | None]:
        """See `Backend`."""
        self.check()
        return list(await self.read_for_asyncio([b"MGET", *keys], timeout_s)) if keys else []

    async def ttl_ms_for_asyncio(self, key: bytes, timeout_s: float | None) -> int | None:
        """See `Backend`."""
        left_ms: int = await self.read_for_asyncio([b"PTTL", key], timeout_s)
        return None if left_ms == NO_KEY else left_ms

    def count(self) -> int:
        """See `Backend`."""
        return int(self.read([b"DBSIZE"], None))

    def hold(self, timeout_s: float | None, database: int = 0) -> HeldState:
        """See `Backend`."""
        self.check()
        return CheckedState(self, timeout_s)

    def hold_now(self, database: int, *, fenced: bool) -> HeldState | None:
        """Return None: every read waits for a member."""
        return None

    def changes(self, first: bytes, end: bytes | None, after: Place) -> Iterator[Change]:
        """See `Backend`."""
        poll = Poll(first, end, after)
        while True:
            with suppress(Timeout):
                poll.note(self.read(poll.command(), None))
            yield from poll.take()
            time.sleep(poll.pause_s)

    async def changes_for_asyncio(self, first: bytes, end: bytes | None, after: Place | None) -> AsyncIterator[Change]:
        """See `Backend`."""
        if after is None:
            words = [b"TENURE.READ", transaction.encode(0, 0, {}, [], {}), b"", b"", b"+", b"0"]
            after = int((await self.read_for_asyncio(words, None))[0])
        poll = Poll(first, end, after)
        while True:
            with suppress(Timeout):
                poll.note(await self.read_for_asyncio(poll.command(), None))
            for change in poll.take():
                yield change
            await asyncio.sleep(poll.pause_s)


class Poll:
    """A watcher that asks the leader for changes, less often while there are none. It outlasts any outage."""

    def __init__(self, first: bytes, end: bytes | None, after: Place) -> None:
        self._range = (first, end or b"")
        self._place = (after, WHOLE) if isinstance(after, int) else after
        self._found: list[Any] = []
        self.pause_s = 0.0

    def command(self) -> list[bytes]:
        return [b"TENURE.CHANGES", b"%d" % self._place[0], b"%d" % self._place[1], *self._range]

    def note(self, reply: list[Any]) -> None:
        *self._found, version, number, more = reply
        self._place = (version, number)
        self.pause_s = 0.0 if more or self._found else min(2 * self.pause_s + SHORTEST_PAUSE_S, LONGEST_PAUSE_S)

    def take(self) -> Iterator[Change]:
        found, self._found = self._found, []
        return map(Change, found[2::4], found[3::4], found[0::4], found[1::4])


class CheckedState:
    """A `HeldState` of database 0 whose reads raise `Conflict` once something that was read has changed."""

    def __init__(self, backend: CommandReads, timeout_s: float | None) -> None:
        self._backend = backend
        self._timeout_s = timeout_s
        self._keys: dict[bytes, bool] = {}
        self._ranges: list[tuple[bytes, bytes | None, int]] = []
        self._version = 0

    @property
    def version(self) -> int:
        """The newest version in which all reads so far are known to hold."""
        return self._version or int(self._ask(b"", None, b"+", 0)[0])

    def _ask(self, first: bytes, end: bytes | None, order: bytes, most: int) -> list[Any]:
        footprint = transaction.encode(0, self._version, self._keys, self._ranges, {})
        words = [b"TENURE.READ", footprint, first, end or b"", order, b"%d" % most]
        reply: list[Any] = self._backend.read(words, self._timeout_s)
        self._version = reply[-3 if most else 0]
        return reply

    def get(self, key: bytes, database: int = 0) -> bytes | None:
        found = self._ask(key, key + b"\0", b"+", 1)[:-3]
        self._keys[key] = bool(found)
        if found and found[1] is None:
            raise refusal("WRONGTYPE")
        return found[1] if found else None

    def count(self, first: bytes, end: bytes | None, database: int = 0) -> int:
        return 0 if end == b"" else int(self._ask(first, end, b"+", 0)[1])

    def page(
        self, first: bytes, end: bytes | None, backwards: bool = False, most: int = 1000, database: int = 0
    ) -> tuple[list[tuple[bytes, bytes]], bytes | None]:
        if end == b"":
            return [], None
        *found, _, passed, more = self._ask(first, end, b"-" if backwards else b"+", most)
        if more is not None and backwards:
            more += b"\0"
        seen = (first if more is None else more, end) if backwards else (first, end if more is None else more)
        self._ranges.append((*seen, passed))
        return [pair for pair in zip(found[::2], found[1::2], strict=True) if pair[1] is not None], more
