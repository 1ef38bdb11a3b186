"""`Maintenance`: writes snapshots, trims the log, and deletes expired posts.

A *post* is a pending request that is stored in the database so that any process can execute it. Maintenance sends one
SQL statement at a time, interleaved with the application's requests. Before writing a snapshot, a process announces the
*attempt* in a log row, so that another process can later check that the snapshot exists. See rule 22 of
docs/internals/design/0020-postgresql.md.
"""

import asyncio
import collections
import logging
lazy from collections.abc import AsyncIterator, Iterable

from tenure._api import problems
from tenure._postgresql import tables as statements
from tenure._postgresql.calls import new_id
from tenure._postgresql.errors import ServerError
from tenure._postgresql.tables import Snapshot
from tenure._process.clock import now_s
from tenure._process.fork_gate import get_logger
lazy from tenure._postgresql.ledger import Ledger
lazy from tenure._postgresql.tables import Tables
lazy from tenure._store.driver import Driver

logger = get_logger("tenure.postgresql")

SNAPSHOT_BYTES = 2 << 20  # snapshot after the log grows by this much or by the store's size, whichever is larger
SWEEP_POSTS, SWEEP_S = 1000, 30.0  # the interval between sweeps of expired posts, in new posts or in seconds
MEASURE_INTERVAL_S = 10.0
EXPIRED_GRACE_MS = 1000  # recently expired posts are left alone for this long, since an append may be deleting them


class Maintenance:
    """A queue of maintenance tasks, each of which is safe to abandon at any point. Background thread only.

    Attributes:
        is_snapshot_missing: whether this process has found that the last announced snapshot does not exist.
        snapshots: the number of snapshots that this process has written.
        size: the log's row count and the total size of the tables in bytes, or None until measured.
    """

    def __init__(self, tables: Tables) -> None:
        self.is_snapshot_missing = False
        self.snapshots = 0
        self.size: tuple[int, int] | None = None
        self._tables = tables
        self._measured_at = -MEASURE_INTERVAL_S
        self._tasks: collections.deque[AsyncIterator[None]] = collections.deque()
        self._snapshot_task: AsyncIterator[None] | None = None
        self._posts_since_sweep = 0  # since the last sweep
        self._swept_at = -SWEEP_S
        # Each sweep starts where the last one ended. This avoids rescanning deleted rows that cannot be vacuumed yet.
        self._swept_ms = 0

    @property
    def is_busy(self) -> bool:
        """Whether any maintenance task is queued."""
        return bool(self._tasks)

    def attempt_for(self, ledger: Ledger, driver: Driver, now_ms: int) -> bool | None:
        """Return the next row's `attempt`: True to write a snapshot, False to verify the last one, None for neither."""
        if self._snapshot_task in self._tasks:
            return None
        if self.is_snapshot_missing or ledger.unsaved_bytes > max(SNAPSHOT_BYTES, driver.bytes_in_use):
            return True
        return False if ledger.attempt is not None and now_ms - ledger.attempt[1] > statements.KEPT_MS else None

    def save(self, ledger: Ledger, driver: Driver) -> None:
        """Queue tasks to write a snapshot as of the last applied row, and then trim the log."""
        self.is_snapshot_missing = False
        snapshot = Snapshot(ledger.number, ledger.hash, new_id(), 0, ledger.summary().encode())
        self._snapshot_task = self._save_snapshot(snapshot, driver.dump())
        self._tasks += (self._snapshot_task, self._trim())

    def check(self, attempted: int) -> None:
        """Queue tasks to check that the snapshot announced in row `attempted` exists, and then trim the log."""
        self._tasks += (self._check(attempted), self._trim())

    def note_posts(self, count: int, clock_ms: int) -> None:
        """Count the posts that this process has stored, and queue a deletion of expired posts when one is due."""
        self._posts_since_sweep += count
        if self._posts_since_sweep >= SWEEP_POSTS or now_s() > self._swept_at + SWEEP_S:
            to_ms = clock_ms - EXPIRED_GRACE_MS
            self._tasks.append(self._sweep_posts(self._swept_ms if self._swept_ms <= to_ms else 0, to_ms))
            self._posts_since_sweep, self._swept_at, self._swept_ms = 0, now_s(), to_ms

    def measure(self) -> None:
        """Queue a measurement of `size`, unless the last one is recent."""
        if now_s() > self._measured_at + MEASURE_INTERVAL_S:
            self._measured_at = now_s()
            self._tasks.append(self._measure_tables())

    async def measured(self) -> None:
        """Wait until `size` is known or the task queue is empty."""
        while self.size is None and self._tasks:  # noqa: ASYNC110 - only status reports poll here
            await asyncio.sleep(0.005)

    async def step(self) -> None:
        """Send the next maintenance statement. A failed task is logged and dropped; some process will retry it."""
        task = self._tasks[0]
        try:
            await anext(task)
        except StopAsyncIteration:
            self._tasks.remove(task)
        except ServerError as error:
            self._tasks.remove(task)
            problems.log(
                logger,
                logging.WARNING,
                "maintenance of the store's tables failed and will be retried later: %s",
                error,
            )

    def give_up(self) -> None:
        """Drop all queued tasks."""
        self._tasks.clear()
        self._snapshot_task = None

    async def _save_snapshot(self, snapshot: Snapshot, pieces: Iterable[bytes]) -> AsyncIterator[None]:
        for chunk in pieces:
            snapshot = await self._tables.add_piece(snapshot, chunk)
            yield
        await self._tables.add_snapshot(snapshot)
        self.snapshots += 1

    async def _check(self, attempted: int) -> AsyncIterator[None]:
        newest = await self._tables.newest_snapshot()
        self.is_snapshot_missing = newest.number < attempted and self._snapshot_task not in self._tasks
        yield

    async def _trim(self) -> AsyncIterator[None]:
        await self._tables.drop_old_snapshots()
        yield
        while await self._tables.trim_log():
            yield

    async def _measure_tables(self) -> AsyncIterator[None]:
        self.size = await self._tables.size()
        yield

    async def _sweep_posts(self, from_ms: int, to_ms: int) -> AsyncIterator[None]:
        await self._tables.drop_posts(from_ms, to_ms)
        yield
