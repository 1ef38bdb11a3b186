"""`Ledger`: the store's metadata, which is derived from the rows of the log table.

All processes that have applied the same rows have identical ledgers. See `leases.py` for leased and closing prefixes.
Rule numbers refer to docs/internals/design/0020-postgresql.md.
"""

from tenure._postgresql.rows import Epoch, Prefix, Row, State


class Ledger:
    """The store's metadata as of the last applied row. The initial values come from a snapshot's summary.

    Attributes:
        number: the last row's number.
        hash: the last row's hash.
        last: the last row.
        kinds: the highest effect type code that rows may contain (rule 24).
        allows_seamless: whether seamless epochs are enabled; see `Epoch.continues` and rule 28.
        prefixes: the key prefixes that are leased to readers, or whose leases are running out.
        seen_ms: for each closing prefix, when the wait for its leases to expire began (rule 15).
        unsaved_bytes: the total size of the rows appended since the last attempt to write a snapshot.
        attempt: that attempt's (row number, time). Reset to None when a process starts verifying the snapshot.
    """

    def __init__(self, number: int, row_hash: bytes, summary: Row) -> None:
        self.number, self.hash, self.last = number - 1, row_hash, summary
        self.epoch = Epoch()
        self.kinds = 0
        self.allows_seamless = False
        self.prefixes: dict[bytes, Prefix] = {}
        self.seen_ms: dict[bytes, int] = {}
        self.unsaved_bytes = 0
        self.attempt: tuple[int, int] | None = None
        self.add(summary, row_hash, 0)

    def add(self, row: Row, row_hash: bytes, size: int) -> None:
        """Update the metadata from the next row. `size` is the row's size in bytes."""
        self.number, self.hash, self.last = self.number + 1, row_hash, row
        self.unsaved_bytes += size
        self.epoch = row.epoch or self.epoch
        self.kinds = row.kinds or self.kinds
        self.allows_seamless |= row.allows_seamless
        for prefix, change in row.prefixes.items():
            self.prefixes[prefix] = change
            self.seen_ms.pop(prefix, None)
            if change.state is State.OPEN:
                del self.prefixes[prefix]
        self.seen_ms |= row.seen_ms
        if row.attempt:
            self.attempt, self.unsaved_bytes = (self.number, row.time_ms), 0
        elif row.attempt is not None:
            self.attempt = None

    def summary(self) -> Row:
        """Summarize the ledger as a single row, which is saved with a snapshot so that the ledger can be rebuilt."""
        last = self.last
        return Row(
            last.time_ms, last.skew_ms, last.ahead_ms, prefixes=dict(self.prefixes), epoch=self.epoch, kinds=self.kinds,
            attempt=last.attempt, seen_ms=dict(self.seen_ms), allows_seamless=self.allows_seamless,
        )  # fmt: skip
