"""The `version` file, which records the version of tenure that last wrote to a data directory.

The second line says whether the store's default memory limit keeps a reserve; see `should_keep_reserve`. Releases up to
25a58941 write only the first line, so the second is missing exactly if one of them ran last.
"""

import contextlib
import os
from pathlib import Path

from tenure._version import __version__
from tenure.engine._directory.members_file import replace_file

FILE_NAME = "version"
MAX_CHARACTERS = 200
RESERVE_LINES = {True: "memory reserve: yes", False: "memory reserve: no"}
MAX_MEMORY_PER_DISK_BYTE = 8  # tiny keys take several times more space in memory than in a snapshot


def note_build(directory: str | os.PathLike[str], *, sync: bool, keeps_reserve: bool = True) -> None:
    """Record tenure's version in the directory. The caller must hold the directory lock.

    Raises:
        StorageError: the file could not be written or synced.
    """
    lines = [__version__, RESERVE_LINES[keeps_reserve]]
    if read_lines(directory) != lines:
        replace_file(Path(directory) / FILE_NAME, "\n".join([*lines, ""]), sync=sync)


def written_by(directory: str | os.PathLike[str]) -> str | None:
    """Return the version of tenure that last wrote to this directory, or None if no version is recorded."""
    return next(iter(read_lines(directory)), None)


def should_keep_reserve(directory: str | os.PathLike[str], safe_bytes: int) -> bool:
    """Whether the store can be limited to `safe_bytes` by default, without refusing writes that it accepted so far.

    A store that grew without that limit may be larger. Its size is unknown until it has been loaded, so its files
    decide. The decision is recorded, since a full store would otherwise lose its limit at the next start.
    """
    lines = read_lines(directory)
    for keeps_reserve, line in RESERVE_LINES.items():
        if line in lines:
            return keeps_reserve
    return disk_bytes(directory) * MAX_MEMORY_PER_DISK_BYTE <= safe_bytes


def read_lines(directory: str | os.PathLike[str]) -> list[str]:
    try:
        with (Path(directory) / FILE_NAME).open(encoding="utf-8") as text:
            return text.read(MAX_CHARACTERS).strip().splitlines()
    except OSError, ValueError:
        return []


def disk_bytes(directory: str | os.PathLike[str]) -> int:
    total = 0
    for folder, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(OSError):
                total += Path(folder, name).stat().st_size
    return total
