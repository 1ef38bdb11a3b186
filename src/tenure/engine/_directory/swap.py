"""Replaces the files in a data directory, ensuring that a mix of old and new files cannot be opened after a crash.

The new files are built in one subdirectory, and the old ones are kept in another. The stages are:

    STAGING_FOLDER/ is being built    the old files are untouched; the next attempt starts over
    STAGING_FOLDER/complete exists    the new files are durable; the old ones are moved out, starting with `identity`
    STAGING_FOLDER/moved exists       no old file is left; the new ones are moved in, ending with `identity`
    no STAGING_FOLDER/identity        done, except for the cleanup

A directory that has files but no `identity` file cannot be opened until the swap is complete.
"""

import json
import shutil
from typing import Any
lazy from collections.abc import Callable
lazy from pathlib import Path

from tenure._storage.owner import keep_owner
from tenure.engine._directory.members_file import replace_file, sync_directory

COMPLETE, MOVED = "complete", "moved"
IDENTITY_FILE = "identity"
UNMOVED_FILES = ("lock", COMPLETE, MOVED)


def pending(folder: Path, built: str) -> bool:
    """Whether an interrupted swap must be finished before the directory can be used."""
    new = folder / built
    if (new / MOVED).exists():
        return (new / IDENTITY_FILE).exists()
    return (new / COMPLETE).exists() and not (folder / IDENTITY_FILE).exists()


def complete(folder: Path, built: str, kept: str, about: dict[str, Any]) -> None:
    """Mark the new files as complete. The old ones will go to the folder `kept` (numbered if the name is taken).

    Raises:
        StorageError: the marker file could not be written or synced.
    """
    name = kept
    for number in range(2, 1 << 30):
        if not (folder / name).exists() or not any((folder / name).iterdir()):
            break
        name = f"{kept}-{number}"
    replace_file(folder / built / COMPLETE, json.dumps(about | {"kept": name}) + "\n")


def told(folder: Path, built: str) -> dict[str, Any]:
    """Return the metadata passed to `complete`, with an extra "kept" key that names the folder for the old files."""
    new = folder / built
    marker = new / MOVED if (new / MOVED).exists() else new / COMPLETE
    metadata: dict[str, Any] = json.loads(marker.read_text(encoding="utf-8"))
    return metadata


def exchange(folder: Path, built: str, goes: Callable[[str], bool] = lambda _: True) -> dict[str, Any]:
    """Move the old files out and the new files in, and return the metadata. The caller must hold the lock.

    An old file is moved only if `goes(name)` is true.
    """
    new = folder / built
    metadata = told(folder, built)
    if not (new / MOVED).exists():
        kept = folder / metadata["kept"]
        kept.mkdir(0o775, exist_ok=True)
        keep_owner(kept)
        move(folder, kept, goes, first=IDENTITY_FILE)
        (new / COMPLETE).rename(new / MOVED)
        sync_directory(new)
    move(new, folder, last=IDENTITY_FILE)
    shutil.rmtree(new)
    sync_directory(folder)
    return metadata


def move(
    source: Path,
    target: Path,
    goes: Callable[[str], bool] = lambda _: True,
    *,
    first: str | None = None,
    last: str | None = None,
) -> None:
    """Durably move the files from `source` to `target`, starting with `first` and ending with `last`."""
    names = [
        file.name for file in source.iterdir() if file.is_file() and file.name not in UNMOVED_FILES and goes(file.name)
    ]
    for name in sorted(names, key=lambda file: (file != first, file == last, file)):
        if name == last:
            sync_directory(source)
            sync_directory(target)
        (source / name).rename(target / name)
        if name == first:
            sync_directory(source)
            sync_directory(target)
    sync_directory(source)
    sync_directory(target)
