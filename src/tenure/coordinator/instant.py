"""`Instant` reads one state of the store, and `Draft` builds a transaction on top of it.

Keys and values are bytes, in byte order. `Draft` records its reads and writes, and encodes both in the request that the
leader validates. Neither class waits, and neither is thread-safe.
"""

from __future__ import annotations

from heapq import merge
from typing import TYPE_CHECKING

from tenure.coordinator.encoding import transaction

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tenure.coordinator.backend import HeldState


__all__ = ["Draft", "Instant"]

FIRST_PAGE, LATER_PAGES = 32, 1000  # a small first page, for callers that want only one key


class Instant:
    """The keys and values of one database as a committed state has them."""

    __slots__ = ("database", "state")

    def __init__(self, state: HeldState, database: int = 0) -> None:
        self.state = state
        self.database = database

    def get(self, key: bytes) -> bytes | None:
        """The value of `key`, or None."""
        return self.state.get(key, self.database)

    def items(
        self, first: bytes = b"", end: bytes | None = None, *, backwards: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """Keys and values with first <= key < end, in the order of their bytes; collections are left out."""
        most = FIRST_PAGE
        while True:
            found, more = self.state.page(first, end, backwards, most, self.database)
            yield from found
            if more is None:
                return
            if backwards:
                end = more
            else:
                first = more
            most = LATER_PAGES


class Draft(Instant):
    """A transaction that is being written: its reads see its own writes."""

    __slots__ = ("_keys", "_ranges", "_writes")

    def __init__(self, state: HeldState, database: int = 0) -> None:
        super().__init__(state, database)
        self._keys: dict[bytes, bool] = {}
        self._ranges: list[tuple[bytes, bytes | None]] = []
        self._writes: dict[bytes, tuple[bytes, int] | None] = {}

    def get(self, key: bytes) -> bytes | None:
        """The value of `key` as it will be, or None."""
        if key in self._writes:
            written = self._writes[key]
            return None if written is None else written[0]
        self._keys[key] = True  # a collection raises an error, but it exists
        value = self.state.get(key, self.database)
        self._keys[key] = value is not None
        return value

    def items(
        self, first: bytes = b"", end: bytes | None = None, *, backwards: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """Keys and values including this transaction's writes. Writes made during the iteration may be left out."""
        own = sorted((key for key in self._writes if first <= key and (end is None or key < end)), reverse=backwards)
        stored = super().items(first, end, backwards=backwards)
        place = len(self._ranges)
        self._ranges.append((first, first))
        last = None
        for key, value in merge(stored, ((key, b"") for key in own), key=lambda pair: pair[0], reverse=backwards):
            if key == last:
                continue
            last = key
            # Only the keys that were yielded count as read, so changes beyond them cause no conflict.
            self._ranges[place] = (key, end) if backwards else (first, key + b"\0")
            if key not in self._writes:
                yield key, value
            elif (written := self._writes[key]) is not None:
                yield key, written[0]
        self._ranges[place] = (first, end)

    def put(self, key: bytes, value: bytes, ttl_ms: int = 0) -> None:
        """Set `key`, with a TTL of `ttl_ms` milliseconds from the commit; 0: no TTL."""
        self._writes[key] = (value, ttl_ms)

    def delete(self, key: bytes) -> None:
        """Drop `key`; one that is not there is fine."""
        self._writes[key] = None

    @property
    def writes(self) -> bool:
        """Whether the transaction has any writes."""
        return bool(self._writes)

    def request(self) -> bytes:
        """Encode the reads and writes as a request for the leader."""
        ranges = [
            (first, end, self.state.count(first, end, self.database)) for first, end in self._ranges if first != end
        ]
        return transaction.encode(self.database, self.state.version, self._keys, ranges, self._writes)

    def read(self, number: int) -> bytes | None:
        """Return the key that the leader reports by this number: a key that was read, or the start of a range."""
        read = [*self._keys, *(first for first, end in self._ranges if first != end)]
        return read[number] if number < len(read) else None
