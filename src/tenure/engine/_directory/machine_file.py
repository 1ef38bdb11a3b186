"""The file `machine` in a data directory, which says that a state machine written in Python ran there last.

Commands open a directory with the key-value store. That would write entries and snapshots that the machine refuses.
"""

from __future__ import annotations

import contextlib
from pathlib import Path

from tenure.engine._directory import closing_snapshots, initial_state_file
from tenure.engine._directory.members_file import replace_file

__all__ = ["NOTE_FILE", "PASSED_FILE", "files_of_machine", "has_python_machine", "note_machine"]

FILE_NAME = "machine"
NOTE_FILE, PASSED_FILE = "code-note", "passed"  # see `_runtime/code_history.py`


def note_machine(directory: str, *, in_python: bool, sync: bool) -> None:
    """Record the kind of machine. Only the process that has locked the directory may call this.

    Raises:
        StorageError: it could not be made durable.
    """
    path = Path(directory) / FILE_NAME
    if not in_python:
        with contextlib.suppress(OSError):
            path.unlink()
    elif not path.exists():
        replace_file(path, "python\n", sync=sync)


def has_python_machine(directory: Path) -> bool:
    """False, too, if no build that writes the file has started there since a restore or an upgrade."""
    return (directory / FILE_NAME).exists()


def files_of_machine(directory: Path) -> list[Path]:
    """Return the other files that such a machine has beside its log and its snapshots. They belong to that log."""
    named = (directory / name for name in (initial_state_file.FILE_NAME, NOTE_FILE, PASSED_FILE))
    return [*filter(Path.exists, named), *(one.path for one in closing_snapshots.listed(directory))]
