"""`RecordWatch` and `AsyncRecordWatch`: watches whose changes carry ids and records."""

from typing import Any, Self

from tenure._api.pickles import pickled_as_part_of
lazy from tenure._api.changes import Change
lazy from tenure._api.watching import AsyncWatch, Watch
lazy from tenure._services.records.codec import RecordCodec
lazy from tenure.config import Duration

__all__ = ["AsyncRecordWatch", "RecordChange", "RecordWatch"]


@pickled_as_part_of("tenure._api.records.watches")
class RecordChange[M]:
    """A change to a record: a new value, a new TTL, or a deletion.

    Attributes:
        version: the store's version after the write.
        place: the cursor for resuming after this change: `watch(after=change.place)`.
    """

    def __init__(self, change: Change, codec: RecordCodec[M]) -> None:
        self._change, self._codec = change, codec
        self.version: int = change.version
        self.place: tuple[int, int] = change.place

    @property
    def id(self) -> str:
        """The record's id."""
        return self._codec.id_of(self._change.key)

    @property
    def value(self) -> M | None:
        """The new record; None if it is gone. Raises `InvalidArgument` if the stored value does not fit the model."""
        key, stored = self._change[:2]
        return None if stored is None else self._codec.decode(key, stored)

    def __repr__(self) -> str:
        return f"<RecordChange of {self._change.key!r} at {self.place}>"


class RecordWatch[M]:
    """A `Watch` that yields a `RecordChange` for each change, returned by `records.watch()`."""

    def __init__(self, watch: Watch, codec: RecordCodec[M]) -> None:
        self._watch, self._codec = watch, codec

    @property
    def place(self) -> tuple[int, int]:
        """The cursor for resuming where this watch stands, like `Watch.place`."""
        return self._watch.place

    def next(self, timeout: Duration | None = None) -> RecordChange[M]:
        """Wait for the next change, and return it. See `Watch.next`."""
        return RecordChange(self._watch.next(timeout), self._codec)

    def close(self) -> None:
        """Close the watch, ending any loop that is waiting for the next change. Safe to call from any thread."""
        self._watch.close()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> RecordChange[M]:
        return RecordChange(next(self._watch), self._codec)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: Any) -> None:
        self.close()


class AsyncRecordWatch[M]:
    """The asyncio version of `RecordWatch`. Supports `async for` and `async with`."""

    def __init__(self, watch: AsyncWatch, codec: RecordCodec[M]) -> None:
        self._watch, self._codec = watch, codec

    @property
    def place(self) -> tuple[int, int] | None:
        """The cursor for resuming where this watch stands, like `Watch.place`. None until the watch has started."""
        return self._watch.place

    async def next(self, timeout: Duration | None = None) -> RecordChange[M]:
        """Wait for the next change, and return it. See `Watch.next`."""
        return RecordChange(await self._watch.next(timeout), self._codec)

    def close(self) -> None:
        """Close the watch, ending any loop that is waiting for the next change. Safe to call from any thread."""
        self._watch.close()

    async def aclose(self) -> None:
        """Close the watch. This alias of `close` exists for `contextlib.aclosing`."""
        self.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> RecordChange[M]:
        return RecordChange(await anext(self._watch), self._codec)

    async def __aenter__(self) -> Self:
        await self._watch.__aenter__()
        return self

    async def __aexit__(self, *exc_info: Any) -> None:
        self.close()
