"""The `version` file, which records the version of tenure that last wrote to a data directory.

The second line says whether the store's default memory limit keeps a reserve. Release c2fd04af obeys that line, and
releases up to 25a58941 drop it. The third line says that the second follows the group's own decision, and both drop it.
"""

import os
from enum import Enum
from pathlib import Path

from tenure._version import __version__
from tenure.engine._directory.members_file import replace_file

FILE_NAME = "version"
MAX_CHARACTERS = 200


class ReserveNote(Enum):
    """What the file says about the memory reserve. Each value has the lines after the first."""

    KEPT = ("memory reserve: yes", "as the group decides")
    GIVEN_UP = ("memory reserve: no", "as the group decides")
    UNKNOWN = ("memory reserve: undecided",)
    KEPT_BY_OLDER_RELEASE = ("memory reserve: yes",)
    GIVEN_UP_BY_OLDER_RELEASE = ("memory reserve: no",)


def note_build(directory: str | os.PathLike[str], *, sync: bool, reserve: ReserveNote = ReserveNote.UNKNOWN) -> None:
    """Record tenure's version in the directory. The caller must hold the directory lock.

    Raises:
        StorageError: the file could not be written or synced.
    """
    lines = [__version__, *reserve.value]
    if read_lines(directory) != lines:
        replace_file(Path(directory) / FILE_NAME, "\n".join([*lines, ""]), sync=sync)


def written_by(directory: str | os.PathLike[str]) -> str | None:
    """Return the version of tenure that last wrote to this directory, or None if no version is recorded."""
    return next(iter(read_lines(directory)), None)


def read_reserve_note(directory: str | os.PathLike[str]) -> ReserveNote:
    """Return what the directory says about the memory reserve. A release that wrote no such line kept none."""
    match read_lines(directory):
        case []:
            return ReserveNote.UNKNOWN
        case [_]:
            return ReserveNote.GIVEN_UP_BY_OLDER_RELEASE
        case lines:
            return next((note for note in ReserveNote if list(note.value) == lines[1:]), ReserveNote.UNKNOWN)


def read_lines(directory: str | os.PathLike[str]) -> list[str]:
    try:
        with (Path(directory) / FILE_NAME).open(encoding="utf-8") as text:
            return text.read(MAX_CHARACTERS).strip().splitlines()
    except OSError, ValueError:
        return []
