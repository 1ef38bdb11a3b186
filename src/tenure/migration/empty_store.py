"""Founds an empty store whose versions continue those of another, so that fencing tokens keep rising."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tenure._storage.records import Snapshot
from tenure._storage.snapshot_file import SnapshotFolder
from tenure._store.driver import KINDS, Driver
from tenure._store.machine import KeyValueMachine
from tenure.engine._directory.cluster_name import cluster_uuid
from tenure.engine._directory.members_file import Roster
from tenure.migration.backup import founding

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from tenure.engine._directory.share import Share

__all__ = ["found_empty"]

INDEX = TERM = 1
LEVEL_BYTES = 1 << 10  # the largest value: the store has only the record of its level


def found_empty(
    directory: Path, *, cluster: str, share: Share | None, member_id: int, voters: Iterable[int], after: int
) -> None:
    """Make the data directory of one member. All `voters` need the same `after`, the old store's highest version.

    They also need the same release.
    """
    roster = Roster(cluster_uuid(cluster), tuple(sorted(voters)), base_index=INDEX, share=share)
    driver = Driver(KeyValueMachine(), LEVEL_BYTES)
    driver.jump(after + 1)
    # Leaders take only a store of version 0 for a new one. Without a level, this one would wait out a trial.
    driver.begin(KINDS)
    driver.record_level(KINDS)
    driver.apply(driver.take_entry())
    # The origin decides the cluster's identity, so founders whose releases write different states refuse each other.
    with founding(directory, roster, member_id, f"empty after {after} at level {KINDS}", [(INDEX, TERM)]) as built:
        snapshots = SnapshotFolder(built, roster.cluster_id.bytes)
        snapshots.write(0, Snapshot(INDEX, TERM, roster.base_voters), driver.dump(INDEX))
