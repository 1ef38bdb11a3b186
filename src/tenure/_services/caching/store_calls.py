"""Blocking and asyncio adapters for store calls, so that cache misses can be implemented once, as coroutines.

With `BlockingCalls`, the coroutine never suspends, so it can run without an event loop. With `AsyncCalls`, it runs on
an event loop without occupying a thread.
"""

import asyncio
import time
from typing import Any

from tenure._api import eviction_marks
lazy from tenure._api.databases import Database, Writes


class AsyncCalls:
    """The asyncio implementation of the store calls and sleeps that a `Computation` awaits."""

    def __init__(self, data: Database) -> None:
        self.data = data

    async def read(self, keys: list[bytes]) -> list[bytes | None]:
        return await self.data.get_many_async(keys)

    async def write(self, *command: bytes) -> Any:
        return await self.data.write_async(*command)

    async def version(self) -> int:
        return await self.data.version_async()

    async def commit(self, version: int | None, exists: dict[bytes, bool], writes: Writes) -> bool:
        return await self.data.commit_async(version, exists, writes)

    async def mark(self, database: int, which: eviction_marks.Mark) -> None:
        await eviction_marks.mark_async(self.data.backend, database, which, self.data.timeout_s)

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)


class BlockingCalls(AsyncCalls):
    """A version of `AsyncCalls` that blocks the thread instead of suspending."""

    async def read(self, keys: list[bytes]) -> list[bytes | None]:
        return self.data.get_many(keys, None)

    async def write(self, *command: bytes) -> Any:
        return self.data.write(*command)

    async def version(self) -> int:
        return self.data.version()

    async def commit(self, version: int | None, exists: dict[bytes, bool], writes: Writes) -> bool:
        return self.data.commit(version, exists, writes)

    async def mark(self, database: int, which: eviction_marks.Mark) -> None:
        eviction_marks.mark(self.data.backend, database, which, self.data.timeout_s)

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251
