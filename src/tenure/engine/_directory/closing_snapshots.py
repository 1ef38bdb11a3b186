"""Closing snapshots, which save a replicated object's state at shutdown in a `closed-INDEX-TERM-FINGERPRINT` file.

These files only supplement the log and the regular snapshots. If one is lost or unreadable, replaying the log rebuilds
the state. Versions of tenure up to commit `3dd9f532` ignore them. Callers must hold the directory lock.
"""

import contextlib
import re
from pathlib import Path
from typing import NamedTuple
lazy from collections.abc import Callable

from tenure.engine._directory import pieces_file
from tenure.errors import StorageError

FILE_NAME_PATTERN = re.compile(r"closed-([0-9a-f]{16})-([0-9a-f]{16})-([0-9a-f]{16})")
MAX_FILES = 4


class ClosingSnapshot(NamedTuple):
    """A file that holds a member's state at shutdown.

    `last_index` and `term` identify the last log entry that the state includes. `fingerprint` is a hash of the code
    that wrote the file.
    """

    last_index: int
    term: int
    fingerprint: int
    path: Path

    def read(self) -> list[bytes]:
        """Return the snapshot's chunks. Raises `StorageError` if the file is damaged or missing."""
        pieces = pieces_file.read(self.path)
        if pieces is None:
            raise StorageError(f"{self.path} is missing: restart the member", path=str(self.path))
        return pieces

    def remove(self) -> None:
        """Delete the file. Errors are ignored, since a leftover file only wastes space."""
        with contextlib.suppress(OSError):
            self.path.unlink()


def list_snapshots(directory: str | Path) -> list[ClosingSnapshot]:
    """Return the directory's closing snapshots, newest first."""
    matches = [(FILE_NAME_PATTERN.fullmatch(path.name), path) for path in Path(directory).glob("closed-*")]
    return sorted(
        (ClosingSnapshot(int(name[1], 16), int(name[2], 16), int(name[3], 16), path) for name, path in matches if name),
        reverse=True,
    )


def write(
    directory: str,
    index: int,
    term: int,
    fingerprint: int,
    pieces: list[bytes],
    check_time: Callable[[], None],
    *,
    loaded_index: int,
    sync: bool,
) -> None:
    """Write a closing snapshot and prune older ones. Raises `StorageError` if it could not be made durable.

    Pruning keeps the snapshots that may be needed if a deployment is rolled back: the newest one for each recent
    fingerprint, and the one at `loaded_index`, which has already been loaded successfully.
    """
    for unfinished in Path(directory).glob("closed-*.new"):
        with contextlib.suppress(OSError):
            unfinished.unlink()
    path = Path(directory) / f"closed-{index:016x}-{term:016x}-{fingerprint:016x}"
    pieces_file.write(path, pieces, sync=sync, check_time=check_time)
    kept: list[int] = []
    for snapshot in list_snapshots(directory):
        if snapshot.last_index == loaded_index or (snapshot.fingerprint not in kept and len(kept) < MAX_FILES):
            kept.append(snapshot.fingerprint)
        else:
            snapshot.remove()
