"""Background maintenance: clears dropped tables, expires items, backfills indexes and deletes old stored responses.

The leader does this work in small transactions that recheck each record before removing it. The work is therefore safe
even if two members both believe they are the leader. A failure in one table does not delay the others.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable  # noqa: TC003 - used in a type alias
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

from tenure._process.fork_gate import get_logger
from tenure.adapters.dynamodb import indexing, keys, retention, values
from tenure.adapters.dynamodb.deduplication import old_answers
from tenure.adapters.dynamodb.description import COUNTED, COUNTS
from tenure.adapters.dynamodb.schema import DROPPED, TABLES, description, few_at_a_time, prefix, tables
from tenure.adapters.dynamodb.service import date
from tenure.adapters.dynamodb.stored_items import Changed, replace
from tenure.config import Config
from tenure.errors import InvalidArgument, StoreFull, TenureError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tenure.adapters.dynamodb.schema import Table
    from tenure.adapters.space import Reader, Space, Writer

__all__ = ["Maintenance"]

MaintenanceTask: TypeAlias = "Callable[[Writer], Any]"
Walk: TypeAlias = tuple[int, ...]

logger = get_logger("tenure.dynamodb")

PAUSE_S = 1.0
SHORT_PAUSE_S = 0.005  # yields to clients while there is more work to do
COUNT_EVERY_S = 3600.0
STEP = 200  # records removed by one write
STEP_BYTES = 4 << 20  # bytes of expired items per write; limited because each may be copied to a stream
COUNT_STEP = 2000  # items counted at a time
FIVE_YEARS_S = 5 * 366 * 24 * 3600


class Count(NamedTuple):
    """The progress of counting a table's items and bytes."""

    begun: float
    last: bytes | None = None
    items: int = 0
    size: int = 0
    complete: bool = False


class Maintenance:
    """Runs background maintenance on one member.

    Attributes:
        streams: the memory usage of stream records on this member.
    """

    def __init__(
        self, space: Space, *, clock: Callable[[], float] | None = None, max_stream_bytes: int | None = None
    ) -> None:
        """By default, `clock` is the cluster's time, and `max_stream_bytes` comes from the member's settings."""
        self.space = space
        self.clock = partial(date, space) if clock is None else clock
        config: Config = getattr(space, "config", None) or Config()
        self.streams = retention.Streams(config.stream_bytes if max_stream_bytes is None else max_stream_bytes)
        self.entered: dict[Walk, bytes | None] = {}  # the progress of each backfill
        self.counts: dict[int, Count] = {}

    async def run(self) -> None:
        """Do the background work until cancelled."""
        while True:
            busy = False
            try:
                busy = await self.round()
            except TenureError as error:
                logger.debug("background maintenance postponed: %s", error)
            except Exception:
                logger.exception("background maintenance failed")
            await asyncio.sleep(SHORT_PAUSE_S if busy else PAUSE_S)

    async def round(self) -> bool:
        """Run one step of each task that is due. Returns whether more work may remain."""
        present = await self.space.read(lambda reader: list(tables(reader)), consistent=False)
        measuring = await self.space.read(partial(self.streams.follow, present), consistent=False)
        if not self.space.leads:
            return measuring
        tasks = await self.space.read(partial(self.due, present), consistent=False)
        done = [await self.carry_out(task) for task in tasks]
        entering = await self.enter(present)
        counting = await self.count(present)
        return any(done) or entering or counting or measuring

    async def carry_out(self, task: MaintenanceTask, then: Callable[[Any], None] | None = None) -> bool:
        """Run one task and pass its result to `then`. Returns whether the task succeeded."""
        try:
            outcome = await self.space.write(task)
        except StoreFull as error:
            logger.debug("background maintenance postponed: %s", error)
            return False
        except Exception as error:
            if isinstance(error, TenureError) and not isinstance(error, InvalidArgument):
                raise  # the remaining tasks would fail too
            logger.exception("background maintenance failed")
            return False
        if then is not None:
            then(outcome)
        return True

    def due(self, present: list[Table], reader: Reader) -> list[MaintenanceTask]:
        """Return the tasks that are due, starting with those that just free memory."""
        now = self.clock()
        tasks: list[MaintenanceTask] = [partial(clear, key) for key, _ in reader.items(DROPPED, keys.after(DROPPED))]
        tasks += [partial(retention.drop, records) for records in self.streams.surplus(reader, now)]
        if any(True for _ in old_answers(reader, now)):
            tasks.append(self.forget_answers)
        for table in present:
            if any(True for _ in expired(reader, table, now)):
                tasks.append(partial(self.expire, table.name))
        return tasks

    async def enter(self, present: list[Table]) -> bool:
        """Backfill some items into new indexes. Returns whether more items may remain."""
        unfinished = {walk_of(table): table.name for table in present if not is_complete(table)}
        self.entered = {walk: self.entered.get(walk) for walk in unfinished}
        entering = False
        for walk, name in unfinished.items():
            step = partial(enter, name, walk, self.entered[walk])
            entering |= await self.carry_out(step, partial(self.entered.__setitem__, walk))
        return entering

    async def count(self, present: list[Table]) -> bool:
        """Count the next batch of items in each table. Returns whether any are left."""
        now = self.clock()
        self.counts = {table.number: self.counts.get(table.number) or Count(now) for table in present}
        counting = False
        for number, count in self.counts.items():
            if count.complete and count.begun > now - COUNT_EVERY_S:
                continue
            before = Count(now) if count.complete else count
            after = await self.space.read(partial(count_on, number, before), consistent=False)
            if after.complete and after.items > COUNTED:
                counts = after.items.to_bytes(8, "big") + after.size.to_bytes(8, "big")
                await self.space.write(partial(put, COUNTS + prefix(number), counts))
            self.counts[number] = after
            counting = counting or not after.complete
        return counting

    def expire(self, name: str, writer: Writer) -> None:
        """Delete a batch of expired items."""
        now = self.clock()
        table = known(writer, name)
        if table is None:
            return
        size = 0
        for store_key in list(islice(expired(writer, table, now), STEP)):
            record = writer.get(store_key)
            if record is None:
                continue
            changed = Changed(values.load(record), None, values.recorded_size(record), 0)
            replace(writer, table, store_key, record, changed, now, expired=True)
            size += len(record)
            if size > STEP_BYTES:
                return

    def forget_answers(self, writer: Writer) -> None:
        """Drop a batch of stored responses whose retry window has passed."""
        for key in list(islice(old_answers(writer, self.clock()), STEP)):
            writer.delete(key)


def known(reader: Reader, name: str) -> Table | None:
    """Return the named table, or None if it no longer exists."""
    record = reader.get(TABLES + name.encode())
    return None if record is None else description(record)


def is_complete(table: Table) -> bool:
    """Whether all indexes are fully backfilled."""
    return all(index.complete for index in table.indexes) and (table.expiry is None or table.expiry.complete)


def expired(reader: Reader, table: Table, now: float) -> Iterator[bytes]:
    """Yield the store keys of expired items. As on AWS, expiry times over five years in the past are ignored."""
    if table.expiry is None:
        return
    start = prefix(table.expiry.number)
    first, end = (start + keys.encoded("N", str(int(instant))) for instant in (now - FIVE_YEARS_S, now))
    for entry, value in reader.items(first, end):
        yield table.behind(entry, value)


def clear(dropped: bytes, writer: Writer) -> None:
    """Delete a batch of records from a dropped table or index. After the last batch, delete the metadata too."""
    start = prefix(int.from_bytes(dropped[len(DROPPED) :], "big"))
    batch = [key for key, _ in islice(few_at_a_time(writer, start, keys.after(start)), STEP)]
    for key in batch:
        writer.delete(key)
    if len(batch) < STEP:
        writer.delete(COUNTS + start)
        writer.delete(dropped)


def walk_of(table: Table) -> Walk:
    """Return an id for a table's backfill. Adding or removing an index changes the id and restarts the backfill."""
    expiry = 0 if table.expiry is None else table.expiry.number
    return (table.number, expiry, *(index.number for index in table.indexes))


def enter(name: str, walk: Walk, after: bytes | None, writer: Writer) -> bytes | None:
    """Run one step of a backfill. Returns the position to resume from."""
    table = known(writer, name)
    if table is None or walk_of(table) != walk:
        return None
    last = indexing.enter(writer, table, after)
    if last is None:
        indexing.complete(writer, table)
    return last


def count_on(number: int, count: Count, reader: Reader) -> Count:
    """Count the next batch of a table's items."""
    start = prefix(number)
    first = start if count.last is None else count.last + b"\x00"
    step = [
        (key, values.recorded_size(record))
        for key, record in islice(few_at_a_time(reader, first, keys.after(start)), COUNT_STEP)
    ]
    return Count(
        count.begun,
        step[-1][0] if step else None,
        count.items + len(step),
        count.size + sum(size for _, size in step),
        complete=len(step) < COUNT_STEP,
    )


def put(key: bytes, value: bytes, writer: Writer) -> None:
    writer.put(key, value)
