"""`CheckedState`: one instant of a store, for a backend that has no replica.

Members keep no state for such a reader. Each read names what was read before, and succeeds only if that is unchanged.
So all reads show one instant, even if different members serve them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from tenure._api import spans
from tenure._api.codec import transaction
from tenure._api.commands import left_of, refusal
from tenure.errors import Conflict

if TYPE_CHECKING:
    from tenure._api.backend import Backend

__all__ = ["NEWEST_VERSION", "CheckedState", "checked_range_async"]

# The first element of this command's reply is the store's version.
NEWEST_VERSION = (b"TENURE.READ", transaction.encode(0, 0, {}, [], {}), b"", b"", b"+", b"0")


class CheckedState:
    """A `PinnedState` of database 0 whose reads raise `Conflict` once something that was read has changed."""

    def __init__(self, backend: Backend, timeout_s: float | None) -> None:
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
        reply: list[Any] = spans.query(self._backend, self._command(first, end, order, most), self._timeout_s)
        self._version = reply[-3 if most else 0]
        return reply

    def _command(self, first: bytes, end: bytes | None, order: bytes, most: int) -> list[bytes]:
        footprint = transaction.encode(0, self._version, self._keys, self._ranges, {})
        return [b"TENURE.READ", footprint, first, end or b"", order, b"%d" % most]

    def get(self, key: bytes, database: int = 0) -> bytes | None:
        """See `PinnedState`."""
        found = self._ask(key, key + b"\0", b"+", 1)[:-3]
        self._keys[key] = bool(found)
        if found and found[1] is None:
            raise refusal("WRONGTYPE")
        return found[1] if found else None

    def count_live(self, first: bytes, end: bytes | None, database: int = 0) -> int:
        """See `PinnedState`."""
        return 0 if end == b"" else int(self._ask(first, end, b"+", 0)[1])

    def page(
        self, first: bytes, end: bytes | None, backwards: bool = False, most: int = 1000, database: int = 0
    ) -> tuple[list[tuple[bytes, bytes]], bytes | None]:
        """See `PinnedState`."""
        if end == b"":
            return [], None
        return self._page_of(self._ask(first, end, b"-" if backwards else b"+", most), first, end, backwards)

    async def page_async(
        self, first: bytes, end: bytes | None, backwards: bool, most: int, timeout_s: float | None
    ) -> tuple[list[tuple[bytes, bytes]], bytes | None]:
        """See `page`."""
        if end == b"":
            return [], None
        reply = await spans.query_async(
            self._backend, self._command(first, end, b"-" if backwards else b"+", most), timeout_s
        )
        return self._page_of(reply, first, end, backwards)

    def _page_of(
        self, reply: list[Any], first: bytes, end: bytes | None, backwards: bool
    ) -> tuple[list[tuple[bytes, bytes]], bytes | None]:
        *found, self._version, passed, more = reply
        if more is not None and backwards:
            more += b"\0"
        seen = (first if more is None else more, end) if backwards else (first, end if more is None else more)
        self._ranges.append((*seen, passed))
        return [pair for pair in zip(found[::2], found[1::2], strict=True) if pair[1] is not None], more


async def checked_range_async(
    backend: Backend, first: bytes, end: bytes | None, deadline: float | None
) -> tuple[dict[bytes, bytes], int]:
    """Return a whole range of one instant, and its version. It begins again if a page that was read changes."""
    pairs: dict[bytes, bytes] = {}
    at, version, count = first, 0, 0
    while True:
        footprint = transaction.encode(0, version, {}, [] if at == first else [(first, at, count)], {})
        command = [b"TENURE.READ", footprint, at, end or b"", b"+", b"1000"]
        try:
            *found, version, passed, more = await backend.query_async(command, left_of(deadline))
        except Conflict:
            pairs, at, count = {}, first, 0
            continue
        pairs.update(pair for pair in zip(found[::2], found[1::2], strict=True) if pair[1] is not None)
        if more is None:
            return pairs, version
        at, count = more, count + passed
