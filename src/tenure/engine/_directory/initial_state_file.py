"""Reads and writes the `initial-state` file, a snapshot of a Python state machine taken before its first command.

Versions of tenure up to commit `39ca597c` ignore the file. Callers must hold the directory lock.
"""

from pathlib import Path

from tenure.engine._directory import pieces_file

FILE_NAME = "initial-state"


def write(directory: str | Path, pieces: list[bytes], *, sync: bool) -> None:
    """Replace the file. Raises `StorageError` if it could not be made durable."""
    pieces_file.write(Path(directory) / FILE_NAME, pieces, sync=sync)


def read(directory: str | Path) -> list[bytes] | None:
    """Return the snapshot's chunks, or None if the file is missing. Raises `StorageError` if it is damaged."""
    remedy = "delete it, and start with a new state machine that has the same initial state as before"
    return pieces_file.read(Path(directory) / FILE_NAME, remedy)
