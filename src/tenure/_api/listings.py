"""Iterators for listings that stay usable after an error.

An exception finishes a generator. A program that caught a `Timeout` and carried on would therefore see its listing end
as if it were complete. The iterators here continue where they were, and so either succeed or raise again.
"""

import asyncio
from itertools import chain
from operator import itemgetter
from typing import Any, Self
lazy from collections.abc import AsyncIterator, Awaitable, Callable, Iterator

type Bounds = tuple[bytes, bytes | None]  # the first key of a range, and its end
type Pairs = Iterator[tuple[bytes, bytes]]

KEYS_PER_YIELD = 1000  # an asyncio listing lets other tasks run after this many keys

key_of: Callable[[tuple[bytes, bytes]], bytes] = itemgetter(0)


def resumable(
    pairs: Pairs, list_again: Callable[[Bounds, int | None], Pairs], bounds: Bounds, reverse: bool, limit: int | None
) -> Pairs:
    """Return an iterator over `pairs`. After an error, it continues with `list_again(remaining bounds, limit)`."""
    last: tuple[bytes, bytes] | None = None
    count, is_complete = 0, False

    def attempt(pairs: Pairs | None) -> Pairs:
        nonlocal last, count, is_complete
        if pairs is None:
            first, end = bounds
            rest = bounds if last is None else (first, last[0]) if reverse else (last[0] + b"\0", end)
            pairs = list_again(rest, None if limit is None else limit - count)
        if limit is None:
            for last in pairs:
                yield last
        else:
            for last in pairs:
                count += 1
                yield last
        is_complete = True

    def attempts(first: Pairs) -> Iterator[Pairs]:
        yield first
        while not is_complete:
            yield attempt(None)

    # When one of its parts raises, `chain` moves on to the next part.
    return chain.from_iterable(attempts(attempt(pairs)))


class AsyncListing[T]:
    """An asynchronous iterator over a listing, which `fetch` prepares when the iteration starts."""

    __slots__ = ("_fetch", "_rows", "_steps")

    def __init__(self, fetch: Callable[[], Awaitable[Iterator[T]]]) -> None:
        self._fetch = fetch
        self._rows: Iterator[T] | None = None
        self._steps = 0

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        self._steps += 1
        if self._steps % KEYS_PER_YIELD == 0:
            await asyncio.sleep(0)
        for row in self._rows or self._begin(await self._fetch()):
            return row
        raise StopAsyncIteration

    def _begin(self, rows: Iterator[T]) -> Iterator[T]:
        self._rows = self._rows or rows  # another task may have been faster
        return self._rows

    async def aclose(self) -> None:
        """End the listing, and release the state that it shows."""
        self._rows = iter(())


class AsyncMap[T]:
    """The asynchronous counterpart of `map`."""

    __slots__ = ("_convert", "_rows")

    def __init__(self, convert: Callable[[Any], T], rows: AsyncIterator[Any]) -> None:
        self._convert, self._rows = convert, aiter(rows)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        return self._convert(await anext(self._rows))

    async def aclose(self) -> None:
        """End the listing, and release the state that it shows."""
        self._rows = AsyncListing(no_rows)


async def no_rows() -> Iterator[Any]:
    return iter(())
