"""`Ledger`: what the rows say besides the keys. It is the same in all instances that have applied the same rows."""

from __future__ import annotations

from tenure._postgresql.rows import Epoch, Prefix, Row, State

__all__ = ["Ledger"]


class Ledger:
    """It begins at a snapshot.

    Attributes:
        number: of the last row.
        hash: of that row.
        last: that row.
        kinds: the highest kind of effect that may be written (rule 24).
        prefixes: those that are not open.
        seen_ms: see `Row`.
        unsaved_bytes: of the rows since the last attempt at a snapshot.
        attempt: the row and the time of that attempt, until an instance has checked it.
    """

    def __init__(self, number: int, row_hash: bytes, summary: Row) -> None:
        self.number, self.hash, self.last = number - 1, row_hash, summary
        self.epoch = Epoch()
        self.kinds = 0
        self.prefixes: dict[bytes, Prefix] = {}
        self.seen_ms: dict[bytes, int] = {}
        self.unsaved_bytes = 0
        self.attempt: tuple[int, int] | None = None
        self.add(summary, row_hash, 0)

    def add(self, row: Row, row_hash: bytes, size: int) -> None:
        """Note the next row."""
        self.number, self.hash, self.last = self.number + 1, row_hash, row
        self.unsaved_bytes += size
        self.epoch = row.epoch or self.epoch
        self.kinds = row.kinds or self.kinds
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
        """Return what a snapshot of the last row stores."""
        last = self.last
        return Row(
            last.time_ms, last.skew_ms, last.ahead_ms, prefixes=dict(self.prefixes), epoch=self.epoch, kinds=self.kinds,
            attempt=last.attempt, seen_ms=dict(self.seen_ms),
        )  # fmt: skip
