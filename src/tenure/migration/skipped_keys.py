"""Tracks the keys that a copy skips.

The results of `cached` are never copied, since they may have been invalidated in the target. A multi-group store
exposes only database 0 to Redis clients, so other databases are skipped. Skipping results only prints a note. Any
other skipped key is reported as not copied, unless the operator excluded its database.
"""

import dataclasses
lazy from collections.abc import Collection

from tenure._services.caching.keys import PREFIX as CACHED
from tenure.migration.values import key_label
lazy from tenure.migration.report import Progress, Report

__all__ = ["SKIP_DATABASE_HINT", "LeftOut"]

SKIP_DATABASE_HINT = "to skip the database, add --skip-database {}"
ONE_DATABASE_MESSAGE = "a store with several groups has only database 0"
MISPLACED_KEY_MESSAGE = (
    "it is in a group that does not own its slot, so Redis clients cannot read it: store it under another name"
)


@dataclasses.dataclass(slots=True)
class LeftOut:
    """Tracks what a copy has skipped.

    Attributes:
        report: where omitted user keys are reported.
        skipped: the databases excluded with --skip-database.
        has_groups: whether the source or the target has several groups.
        databases: the key count of each omitted database, or 0 if unknown.
        has_results: whether results of `cached` were found.
    """

    report: Report
    skipped: Collection[int]
    has_groups: bool
    databases: dict[int, int] = dataclasses.field(default_factory=dict)
    has_results: bool = False

    def databases_to_scan(self, counts: dict[int, int], *, source_has_groups: bool) -> dict[int, int]:
        """Filter a server's key counts down to the databases that must be scanned.

        In a multi-group store, only database 0 can be scanned. The other databases hold only caches.
        """
        self.databases |= {database: count for database, count in counts.items() if self._is_excluded(database)}
        return {
            database: count
            for database, count in counts.items()
            if database not in self.skipped and not (database and source_has_groups)
        }

    def admits(self, database: int, key: bytes, *, is_misplaced: bool = False) -> bool:
        """Return whether a key should be copied. Skipped keys are recorded.

        `is_misplaced` means that the key was found in a group that does not own its slot.
        """
        if self._is_excluded(database):
            self.databases.setdefault(database, 0)
            if database not in self.skipped and not key.startswith(CACHED):
                self.report.refused[key_label(database, key)] = (
                    f"{ONE_DATABASE_MESSAGE}; {SKIP_DATABASE_HINT.format(database)}"
                )
        elif key.startswith(CACHED):
            self.has_results = True
        elif is_misplaced:
            self.report.refused[key_label(database, key)] = MISPLACED_KEY_MESSAGE
        else:
            return True
        return False

    def _is_excluded(self, database: int) -> bool:
        return database in self.skipped or (self.has_groups and database != 0)

    def announce(self, progress: Progress) -> None:
        """Print a summary of the skipped databases and results."""
        for database, count in sorted(self.databases.items()):
            size = f" with {count} keys" if count else ""
            reason = "as requested by --skip-database" if database in self.skipped else f"since {ONE_DATABASE_MESSAGE}"
            progress.note(f"left out: database {database}{size}, {reason}")
        if self.has_results:
            progress.note("left out: the results of `cached`, which are computed again")
