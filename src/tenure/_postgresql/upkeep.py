"""`Upkeep`: keeps the tables short (rule 22). It sends one statement at a time, between those of the callers."""

from __future__ import annotations

import asyncio
import collections
import logging
from typing import TYPE_CHECKING

from tenure._api import problems
from tenure._postgresql import tables as statements
from tenure._postgresql.calls import new_id
from tenure._postgresql.tables import Snapshot
from tenure._postgresql.troubles import Trouble
from tenure._process.clock import now_s

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterable

    from tenure._postgresql.ledger import Ledger
    from tenure._postgresql.tables import Tables
    from tenure._store.driver import Driver

__all__ = ["Upkeep"]

logger = logging.getLogger("tenure.postgresql")

SNAPSHOT_BYTES = 2 << 20  # of rows, unless the store is larger
SWEEP_POSTS, SWEEP_S = 1000, 30.0  # an instance that posts deletes ended posts after either
MEASURE_S = 10.0
ENDED_MS = 1000  # ago; an author may still be deleting later ones


class Upkeep:
    """Background thread only. It may stop at any point.

    Attributes:
        is_snapshot_missing: whether this instance has found that the last attempt has failed.
        snapshots: how many it has written.
        size: the rows in the log and the bytes of all tables, once they were measured.
    """

    def __init__(self, tables: Tables) -> None:
        self.is_snapshot_missing = False
        self.snapshots = 0
        self.size: tuple[int, int] | None = None
        self._tables = tables
        self._measured_at = -MEASURE_S
        self._chores: collections.deque[AsyncIterator[None]] = collections.deque()
        self._posts = 0  # since the last sweep
        self._swept_at = -SWEEP_S
        self._swept_ms = 0  # so that a sweep does not visit the rows that a long transaction keeps from vacuum

    @property
    def is_busy(self) -> bool:
        """Whether `step` has work."""
        return bool(self._chores)

    def attempt_for(self, ledger: Ledger, driver: Driver, now_ms: int) -> bool | None:
        """Return `Row.attempt` for the next row."""
        if self._chores:
            return None
        if self.is_snapshot_missing or ledger.unsaved_bytes > max(SNAPSHOT_BYTES, driver.bytes_in_use):
            return True
        return False if ledger.attempt is not None and now_ms - ledger.attempt[1] > statements.KEPT_MS else None

    def save(self, ledger: Ledger, driver: Driver) -> None:
        """Write a snapshot of the last row."""
        self.is_snapshot_missing = False
        snapshot = Snapshot(ledger.number, ledger.hash, new_id(), 0, ledger.summary().encode())
        self._chores += (self._save(snapshot, driver.dump()), self._cut())

    def check(self, attempted: int) -> None:
        """See whether a snapshot has followed the attempt of that row."""
        self._chores += (self._check(attempted), self._cut())

    def note_posts(self, count: int, clock_ms: int) -> None:
        """This instance has posted."""
        self._posts += count
        if self._posts >= SWEEP_POSTS or now_s() > self._swept_at + SWEEP_S:
            to_ms = clock_ms - ENDED_MS
            self._chores.append(self._sweep(self._swept_ms if self._swept_ms <= to_ms else 0, to_ms))
            self._posts, self._swept_at, self._swept_ms = 0, now_s(), to_ms

    def measure(self) -> None:
        """Renew `size`, unless that is recent."""
        if now_s() > self._measured_at + MEASURE_S:
            self._measured_at = now_s()
            self._chores.append(self._measure())

    async def measured(self) -> None:
        """Wait for the first `size`, while it may still come."""
        while self.size is None and self._chores:  # noqa: ASYNC110 - only operators wait
            await asyncio.sleep(0.005)

    async def step(self) -> None:
        """Send the next statement. After a failure, a later author repeats the work."""
        chore = self._chores[0]
        try:
            await anext(chore)
        except StopAsyncIteration:
            self._chores.remove(chore)
        except Trouble as trouble:
            self._chores.remove(chore)
            problems.log(
                logger,
                logging.WARNING,
                "the upkeep of the store's tables has failed, and is repeated later: %s",
                trouble,
            )

    def give_up(self) -> None:
        """Drop all work."""
        self._chores.clear()

    async def _save(self, snapshot: Snapshot, pieces: Iterable[bytes]) -> AsyncIterator[None]:
        for piece in pieces:
            snapshot = await self._tables.add_piece(snapshot, piece)
            yield
        await self._tables.add_snapshot(snapshot)
        self.snapshots += 1

    async def _check(self, attempted: int) -> AsyncIterator[None]:
        self.is_snapshot_missing = (await self._tables.newest_snapshot()).number < attempted
        yield

    async def _cut(self) -> AsyncIterator[None]:
        await self._tables.drop_old_snapshots()
        yield
        while await self._tables.cut_log():
            yield

    async def _measure(self) -> AsyncIterator[None]:
        self.size = await self._tables.size()
        yield

    async def _sweep(self, from_ms: int, to_ms: int) -> AsyncIterator[None]:
        await self._tables.drop_posts(from_ms, to_ms)
        yield
