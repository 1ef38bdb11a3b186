"""`Copy`: this process's in-memory copy of the store, built by applying the rows of the log. No I/O.

Readers always use the same state machine, whose version must never decrease. So if the database loses rows that readers
have already seen, the surviving log is loaded into a second state machine. Its contents are copied to the readers'
machine only after a new epoch has raised the version above any that readers have seen (rule 20).

An epoch starts with a row that records a change of server. A `Driver` applies rows to a state machine. Rule numbers
refer to docs/internals/design/0020-postgresql.md.
"""

import asyncio
import collections
lazy from collections.abc import AsyncIterable

from tenure._postgresql.calls import MAX_VALUE_BYTES
from tenure._postgresql.leases import Leases
from tenure._postgresql.ledger import Ledger
from tenure._postgresql.rows import Row, Unknown, chain_hash
from tenure._store.driver import Driver
from tenure._store.machine import KeyValueMachine
lazy from tenure._postgresql.clock import Instant
lazy from tenure._postgresql.rows import Post

MAX_ANSWERED_IDS = 20_000  # how many ids of answered requests are kept
ROW_OVERHEAD_BYTES = 100  # the storage overhead of a row


class Copy:
    """The store's keys and the log's metadata (`Ledger`), as of the last applied row. Background thread only.

    Attributes:
        shown: the driver of the state machine that readers use.
        driver: the driver of the machine that rows are applied to; the same as `shown`, except after rows were lost.
        ledger: the metadata of the applied rows; None until a snapshot is loaded.
        left: the ledger that `drop` set aside, which describes the state that readers still see.
    """

    def __init__(self, machine: KeyValueMachine, prefixes: tuple[bytes, ...], max_bytes: int | None = None) -> None:
        """Above `max_bytes`, this process evicts caches, or refuses to add data. It still applies others' rows."""
        self._limits = (MAX_VALUE_BYTES,) if max_bytes is None else (MAX_VALUE_BYTES, max_bytes)
        self.shown = self.driver = Driver(machine, *self._limits)
        self.ledger: Ledger | None = None
        self.left: Ledger | None = None
        self.leases = Leases(prefixes)
        self._was_trimmed = False  # whether the last `drop` was caused by log trimming rather than data loss
        self._answered: collections.OrderedDict[int, int] = collections.OrderedDict()  # request id -> row number
        self._answered_complete_after = 0  # `_answered` is complete for all rows after this row number

    async def load(self, number: int, row_hash: bytes, summary: bytes, pieces: AsyncIterable[bytes] | None) -> None:
        """Load the snapshot taken at row `number`. `summary` is the encoded ledger, which is empty for a new store."""
        ledger = Ledger(number, row_hash, Row.decode(summary) if summary else Row(0, 0, 0))
        left = self.left if self._was_trimmed else None
        is_later = left is not None and left.epoch.is_continued_by(ledger.epoch) and left.number < number
        is_direct = is_later or self.shown.version == 0
        self.driver = driver = self.shown if is_direct else Driver(KeyValueMachine(), *self._limits)
        if pieces is not None:
            loading = driver.loading()
            try:
                async for chunk in pieces:
                    loading.feed(chunk)
                driver.adopt(loading)
            except ValueError:
                raise Unknown("a snapshot that is damaged or in a newer format") from None
        self.left = None if is_direct else self.left
        self._begin(ledger)

    def _begin(self, ledger: Ledger) -> None:
        self.ledger, self._answered_complete_after = ledger, ledger.number
        self._answered.clear()
        self.leases.begin(ledger)

    def drop(self, *, is_lost: bool) -> None:
        """Discard the ledger, because the log no longer has the copy's last row.

        `is_lost` is true if the database lost that row, and false if the row was trimmed from the start of the log.
        """
        self._was_trimmed = self.driver is self.shown and not is_lost
        self.left = self.left or self.ledger
        self.ledger, self.driver = None, self.shown
        self.doubt()

    def resume(self) -> None:
        """Undo `drop` after connecting to a different server, whose log may still contain the copy's last row."""
        if self.left is not None:
            self._begin(self.left)
            self.left, self.driver = None, self.shown

    def doubt(self) -> None:
        """Mark the copy as possibly out of date, so that no read is served from memory until the next `confirm`."""
        self.shown.confirm(0, 0)
        self.leases.withdraw(self.shown)

    def apply(self, body: bytes, decoded: Row | None = None) -> Row:
        """Apply the next row and return it decoded. Raises `Unknown` if this version of tenure cannot read it."""
        ledger, row = self.ledger, decoded or Row.decode(body)
        assert ledger is not None
        try:
            if row.epoch is not None and row.epoch.version != self.driver.version:  # do not jump again on a retry
                self.driver.jump(row.epoch.version, is_seamless=bool(row.epoch.continues))
            if row.effects:
                self.driver.apply(row.effects)
        except ValueError as error:
            raise Unknown(str(error)) from None
        ledger.add(row, chain_hash(ledger.hash, body), len(body) + ROW_OVERHEAD_BYTES)
        self.leases.note(row)
        for request in row.answers:
            self._answered[request] = ledger.number
        while len(self._answered) > MAX_ANSWERED_IDS:
            self._answered_complete_after = self._answered.popitem(last=False)[1]
        return row

    @property
    def has_lost_rows(self) -> bool:
        """Whether the database lost rows, and no new epoch has yet raised the version above what readers saw."""
        return (
            self.driver is not self.shown
            and self.ledger is not None
            and self.ledger.epoch.continuous_from <= self.shown.version
        )

    async def show(self) -> None:
        """Publish the state that was reloaded after data loss, by copying it from `driver` into `shown`."""
        loading = self.shown.loading()
        for chunk in self.driver.dump():
            loading.feed(chunk)
            await asyncio.sleep(0)
        self.shown.adopt(loading)
        self.left, self.driver = None, self.shown

    def confirm(self, sent: Instant) -> None:
        """Record that the copy was up to date at the time `sent`, and extend its read leases accordingly (rule 12)."""
        assert self.ledger is not None
        self.shown.confirm(*sent)
        self.leases.publish(self.ledger, self.shown, sent)

    def may_evaluate(self, post: Post, now_ms: int) -> bool:
        """Whether this process may execute `post`, a pending request of another process (rule 5).

        The request must be from the current epoch, unexpired, and known to be unanswered.
        """
        assert self.ledger is not None
        is_open = post.id not in self._answered and post.after >= self._answered_complete_after
        epoch = self.ledger.epoch
        return is_open and epoch.continuous_from <= post.epoch <= epoch.version and now_ms <= post.ends_ms
