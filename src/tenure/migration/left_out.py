"""`LeftOut`: what a copy from or into a store with several groups skips.

Such a store has only database 0 for Redis clients. The records of limits and schedules lie in the group that their
limit or schedule belongs to, which their own keys do not tell.
"""

from __future__ import annotations

import dataclasses
from typing import TYPE_CHECKING

from tenure._api.groups import OWN_RECORDS
from tenure.migration.unfinished import CHECKPOINT
from tenure.migration.values import label

if TYPE_CHECKING:
    from tenure.migration.report import Progress

__all__ = ["LeftOut"]

LISTED = 10


@dataclasses.dataclass(slots=True)
class LeftOut:
    """What one copy has skipped so far.

    Attributes:
        databases: the other databases, with their numbers of keys; 0: unknown.
        records: the keys of tenure's own records.
    """

    databases: dict[int, int] = dataclasses.field(default_factory=dict)
    records: set[bytes] = dataclasses.field(default_factory=set)

    def admits(self, database: int, key: bytes) -> bool:
        """Return whether a key is copied. Otherwise it is noted."""
        if database:
            self.databases.setdefault(database, 0)
            return False
        if key.startswith(OWN_RECORDS) and key != CHECKPOINT:  # that one is reported as an error
            self.records.add(key)
            return False
        return True

    def report(self, progress: Progress) -> None:
        """List what was left out."""
        for database, count in sorted(self.databases.items()):
            size = f" with {count} keys" if count else ""
            progress.note(f"left out: database {database}{size}, since a store with several groups has only database 0")
        if self.records:
            names = ", ".join(label(0, key) for key in sorted(self.records)[:LISTED])
            more = f" and {len(self.records) - LISTED} more" if len(self.records) > LISTED else ""
            progress.note(f"left out: tenure's own records, such as those of limits and schedules: {names}{more}")
