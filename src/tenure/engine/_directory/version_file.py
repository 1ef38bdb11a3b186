"""The `version` file, which records the version of tenure that last wrote to a data directory."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from tenure._version import __version__
from tenure.engine._directory.members_file import replace_file

if TYPE_CHECKING:
    import os

__all__ = ["FILE_NAME", "note_build", "written_by"]

FILE_NAME = "version"
MAX_CHARACTERS = 100


def note_build(directory: str | os.PathLike[str], *, sync: bool) -> None:
    """Record tenure's version in the directory. The caller must hold the directory lock.

    Raises:
        StorageError: the file could not be written or synced.
    """
    if written_by(directory) != __version__:
        replace_file(Path(directory) / FILE_NAME, f"{__version__}\n", sync=sync)


def written_by(directory: str | os.PathLike[str]) -> str | None:
    """Return the version of tenure that last wrote to this directory, or None if no version is recorded."""
    try:
        with (Path(directory) / FILE_NAME).open(encoding="utf-8") as text:
            return text.read(MAX_CHARACTERS).strip() or None
    except (OSError, ValueError):
        return None
