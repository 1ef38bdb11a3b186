"""Compares target and source during `tenure import --follow`, so the switchover only has to check the latest writes.

A sweep examines every key once. A key that changes afterwards, on either side, is examined again. At any time, each key
is either known to be equal, waiting to be examined, or a suspect (it differed when last examined). While clients are
writing, a difference may just be replication lag, so suspects are rechecked at the switchover, when the source is idle.

If there is no way to tell which keys changed, all results are discarded and a new sweep is needed.
"""

import collections
import functools
import itertools
import math
import time
lazy from collections.abc import Iterable, Iterator

from tenure.migration.connection import Interrupted, call_with_retries
from tenure.migration.copying import is_expiring, matches
from tenure.migration.key_watch import KeyWatch
from tenure.migration.parts import PART_BYTES
from tenure.migration.report import MigrationError
from tenure.migration.server import BATCH_KEYS
from tenure.migration.unfinished import CHECKPOINT_KEY
from tenure.migration.values import size_bytes
from tenure.migration.written_keys import WrittenKeys
lazy from tenure.migration.connection import Command
lazy from tenure.migration.copying import Copier
lazy from tenure.migration.early_ttls import EarlyTtls
lazy from tenure.migration.parts import Address
lazy from tenure.migration.replay import Replay
lazy from tenure.migration.report import Progress
lazy from tenure.migration.server import Server
lazy from tenure.migration.values import Entry

# A key is examined once it has been unchanged for this long. Keys that keep changing are left for the switchover.
MIN_UNCHANGED_S = 1.0
# The delay before a new sweep. Without it, a source that often invalidates the results would be scanned nonstop.
RESWEEP_DELAY_S = 60.0


class Comparison:
    """Compares keys for the lifetime of one replication connection.

    The results are not reused after a reconnect, because the source may then be a different process.

    Attributes:
        suspects: the keys that differed, or could not be copied, when they were last examined.
    """

    def __init__(
        self, source: Server, copier: Copier, replay: Replay, ttls: EarlyTtls, progress: Progress, *, check: bool
    ) -> None:
        """With `check=False`, skip comparing keys while `replay.exact` is true, but still adjust their TTLs."""
        self.suspects: set[Address] = set()
        self._source = source
        self._target = copier.target
        self._as_copied = copier.as_copied
        self._replay = replay
        self._ttls = ttls
        self._progress = progress
        self._check = check
        self._written = WrittenKeys(self._target, source)
        self._has_database = functools.cache(lambda server, database: server.has_database(database))
        self._watch: KeyWatch | None = None  # None while there are no valid results
        self._sweep: Iterator[None] | None = None
        self._sweep_at = 0.0
        self._changed: collections.OrderedDict[bytes, float] = collections.OrderedDict()  # key -> time, oldest first
        # Reading a large key blocks the source, so large keys are not rechecked until the switchover.
        self._large: set[bytes] = set()
        self._postponed: set[bytes] = set()

    def close(self) -> None:
        """Discard the results."""
        if self._watch is not None:
            self._watch.close()
        self._watch = self._sweep = None

    @property
    def is_sweeping(self) -> bool:
        """Whether a sweep is in progress or due."""
        return self._sweep is not None or (self._watch is None and time.monotonic() >= self._sweep_at)

    @property
    def has_work(self) -> bool:
        """Whether `advance` has work. Changed keys wait a little longer than `MIN_UNCHANGED_S`, to form batches."""
        oldest = next(iter(self._changed.values()), math.inf)
        return self.is_sweeping or (self._watch is not None and oldest + 1.5 * MIN_UNCHANGED_S <= time.monotonic())

    # ---------------------------------------------------------------------------------------------------------- changes

    def note(self, commands: Iterable[Command]) -> None:
        """Record the keys that `commands` wrote, and any other changes in the target. Must be called frequently."""
        for command in commands:
            if command[0].upper() == b"SWAPDB":
                self._replay.exact = False  # keys with running TTLs moved to another database and may expire unnoticed
            if (names := self._written.of(command)) is None:
                self._invalidate(f"a {command[0].decode(errors='replace')} command may have changed any key")
            else:
                self._mark_changed(names)
        if late := self._ttls.hold_due():
            self._replay.exact = False
            self._mark_changed(late)
        self._mark_changed(self._changed_in_target())

    def _changed_in_target(self) -> list[bytes]:
        if self._watch is None:
            return []
        if (names := self._watch.changed()) is None:
            self._invalidate(f"{self._target.name} was flushed, or the connection to it broke")
        return names or []

    def _wait_for_member(self) -> None:
        """Wait until the target has applied our writes and sent their notifications, which can lag behind replies."""
        self._target.call(b"EXISTS", CHECKPOINT_KEY)

    def _mark_changed(self, names: Iterable[bytes]) -> None:
        now = time.monotonic()
        for name in names if self._watch is not None else ():
            if name in self._large:
                self._postponed.add(name)
            elif name != CHECKPOINT_KEY:
                self._changed[name] = now
                self._changed.move_to_end(name)

    def _invalidate(self, reason: str) -> None:
        if self._watch is not None:
            self._progress.note(
                f"{reason}; all keys will be compared again, and switching over will take longer until that "
                "comparison has finished"
            )
        elif not self._sweep_at:
            return  # the first sweep has not begun
        self.close()
        self._sweep_at = max(self._sweep_at, time.monotonic() + RESWEEP_DELAY_S)

    # ------------------------------------------------------------------------------------------------------------- work

    def advance(self) -> None:
        """Examine one batch of keys."""
        if self._watch is None and self.is_sweeping:
            self._begin_sweep()
        elif self._sweep is not None:
            if next(self._sweep, StopIteration) is StopIteration:
                self._sweep = None
                if self._sweep_at:
                    self._progress.note("all keys have been compared again")
        elif self._watch is not None:
            rested_at = time.monotonic() - MIN_UNCHANGED_S
            rested = itertools.takewhile(lambda one: one[1] <= rested_at, self._changed.items())
            names = [name for name, _ in itertools.islice(rested, BATCH_KEYS)]
            for name in names:
                del self._changed[name]
            self._examine_in_all_databases(names)

    def finish(self) -> None:
        """Examine all remaining keys. Afterwards only suspects differ, unless clients are still writing."""
        self._wait_for_member()
        self.note(())
        if self._watch is None and self._sweep_at < math.inf:
            self._begin_sweep()
        while self._sweep is not None:
            self.advance()
        self._progress.begin("comparing the latest writes")
        if self._watch is not None:
            names = [*self._changed, *self._postponed]
            self._changed.clear()
            self._postponed.clear()
            self._examine_in_all_databases(names)
        if self._watch is None:
            self.suspects.clear()
            for _ in self._examine_all():
                pass

    def _begin_sweep(self) -> None:
        for collection in (self.suspects, self._changed, self._large, self._postponed):
            collection.clear()
        if self._source.info(b"replication").get("slave_read_only") == "0":
            self._defer_until_switch(
                f"{self._source.name} is a writable replica, which does not replicate its own writes"
            )
            return
        self._wait_for_member()  # otherwise the last writes of the initial copy would count as changes
        try:
            self._watch = call_with_retries(lambda: KeyWatch(self._target.url))
        except Interrupted:
            raise
        except MigrationError as error:
            self._defer_until_switch(str(error))
        else:
            self._sweep = self._examine_all()

    def _defer_until_switch(self, reason: str) -> None:
        self._sweep_at = math.inf
        self._progress.note(f"{reason}, so all keys will be compared when you switch over")

    def _examine_all(self) -> Iterator[None]:
        """Sweep all keys, yielding after each batch. SCAN only misses keys that change during the sweep."""
        for database, keys in self._target.keys(self._progress, "comparing" if self._check else "starting the TTLs"):
            self._examine(database, keys)
            yield
        for database, keys in (
            self._source.keys(self._progress, "looking for missing keys") if self._should_compare else ()
        ):
            existing = self._target.existing(database, keys)
            self._examine(database, [key for key in keys if key not in existing])
            yield

    def _examine_in_all_databases(self, names: list[bytes]) -> None:
        for database in sorted({*self._source.key_counts(), *self._target.key_counts()}) if names else ():
            for start in range(0, len(names), BATCH_KEYS):
                self._examine(database, names[start : start + BATCH_KEYS])

    @property
    def _should_compare(self) -> bool:
        return self._check or not self._replay.exact

    def _examine(self, database: int, keys: list[bytes]) -> None:
        if not keys:
            return
        if self._has_database(self._target, database):
            self._mark_changed(self._changed_in_target())
            if adjusted := set(self._ttls.adjust(database, keys)):
                self._wait_for_member()
                self._mark_changed([name for name in self._changed_in_target() if name not in adjusted])
        if not self._should_compare:
            return
        pairs = zip(keys, *(self._read(server, database, keys) for server in (self._source, self._target)), strict=True)
        for key, expected, actual in pairs:
            if expected is not None and size_bytes(expected.value) > PART_BYTES:
                self._large.add(key)
            if self._is_equal(expected, actual):
                self.suspects.discard((database, key))
            else:
                self.suspects.add((database, key))

    def _read(self, server: Server, database: int, keys: list[bytes]) -> Iterable[Entry | None]:
        return server.read(database, keys) if self._has_database(server, database) else [None] * len(keys)

    def _is_equal(self, expected: Entry | None, found: Entry | None) -> bool:
        if expected is None:
            return found is None or is_expiring(found)
        return matches(self._as_copied(expected), found)
