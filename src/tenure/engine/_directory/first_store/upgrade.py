"""Converts a stopped member's data directory from the legacy store format, in place.

The new files are written and synced in the `upgraded` subdirectory before any old file is moved, so a crash at that
stage leaves the old directory intact. `swap.py` then swaps the new files in. The next call to `upgrade` resumes an
interrupted swap. The old files are kept until an operator removes them.
"""

import contextlib
import errno
import shutil
import uuid
from dataclasses import dataclass
from pathlib import Path
from typing import Any
lazy import os
lazy from collections.abc import Callable, Iterator

from tenure._storage.directory import DirectoryLock
from tenure._storage.snapshot_file import SnapshotFolder
from tenure._storage.wal import WriteAheadLog
from tenure.engine._directory import members_file, swap
from tenure.engine._directory.first_store import source as sources
from tenure.engine._directory.first_store.effects import dump
from tenure.engine._directory.first_store.source import Source, belongs_to_store, is_first
from tenure.engine._directory.first_store.state import FirstStore, is_dump
from tenure.engine._directory.first_store.translation import (
    NORMAL,
    group_nonce,
    has_commands,
    translated,
    with_founders,
)
from tenure.engine._directory.members_file import sync_directory
from tenure.errors import DiskFull, ForeignCluster, StorageError
lazy from tenure.engine._directory.first_store.translation import NewEntry

type Progress = Callable[[int, int], None]  # (converted entries, total entries)

__all__ = ["KEPT", "Upgraded", "is_first", "pending", "upgrade"]

BUILT, KEPT = "upgraded", "before-upgrade"
BATCH_BYTES, BATCH_ENTRIES = 4 << 20, 10_000
MIN_SEGMENT_BYTES = 64 << 10
DISK_FULL_ERRNOS = (errno.ENOSPC, errno.EDQUOT)


@dataclass(frozen=True, slots=True)
class Upgraded:
    """The result of a conversion or a dry run.

    Attributes:
        cluster_id: the directory's cluster.
        member_id: the directory's member.
        last_index: the index of the last log entry.
        keys: the number of keys at that index, or None for a Python state machine.
        kept: the folder with the old files, or None if nothing was changed.
    """

    cluster_id: uuid.UUID
    member_id: int
    last_index: int
    keys: int | None
    kept: Path | None


@dataclass(slots=True)
class Translation:
    """A conversion in progress. Entries are translated lazily, as they are consumed."""

    source: Source
    store: FirstStore | None  # None for a custom state machine, whose commands stay unchanged
    entries: Iterator[NewEntry]
    snapshot_version: int


def pending(directory: str | os.PathLike[str]) -> bool:
    """Whether an interrupted conversion must be finished before the directory can be used."""
    return swap.pending(Path(directory), BUILT)


def upgrade(
    directory: str | os.PathLike[str],
    *,
    owner: tuple[bytes, int] | None = None,
    dry_run: bool = False,
    progress: Progress = lambda _done, _all: None,
) -> Upgraded | None:
    """Convert a directory, or resume an interrupted conversion. Returns None if no conversion is needed.

    Args:
        directory: the directory of a stopped member.
        owner: the cluster id and member id that the directory must have, or None to skip the check.
        dry_run: run the conversion without writing anything.
        progress: called periodically with the number of converted entries and the total.

    Raises:
        DirectoryLocked: a running member is using the directory.
        ForeignCluster: the directory does not belong to `owner`. Nothing was changed.
        DiskFull: there is no space for the new files in addition to the old ones. Nothing was changed.
        StorageError: the directory is damaged or has no member data. Nothing was changed.
    """
    folder = Path(directory)
    try:
        if not pending(folder) and not is_first(folder):
            if not dry_run:
                remove_staging(folder)  # an earlier conversion may have crashed just before cleaning up
            return None
        with DirectoryLock(folder):
            if pending(folder):
                summary = swap.told(folder, BUILT)
                check_owner(folder, owner, uuid.UUID(summary["cluster_id"]).bytes, summary["member_id"])
                return build_result(summary, None) if dry_run else finish(folder)
            if not is_first(folder):
                return None  # another process converted it first
            check_owner(folder, owner, *sources.owner_of(folder))
            return convert(folder, dry_run=dry_run, progress=progress)
    except OSError as error:
        if error.errno in DISK_FULL_ERRNOS:
            raise DiskFull(f"no space left for {folder}", path=str(folder), errno=error.errno) from error
        raise StorageError(f"{folder}: {error.strerror or error}", path=str(folder), errno=error.errno) from error


def check_owner(folder: Path, owner: tuple[bytes, int] | None, cluster_id: bytes, member_id: int) -> None:
    """Raise ForeignCluster if the directory does not belong to `owner`."""
    if owner is None or owner == (cluster_id, member_id):
        return
    found, expected = (
        f"member {id} of cluster {uuid.UUID(bytes=name)}" for name, id in ((cluster_id, member_id), owner)
    )
    raise ForeignCluster(
        f"{folder} belongs to {found}, not to {expected}", path=str(folder), found=found, expected=expected
    )


def convert(folder: Path, *, dry_run: bool, progress: Progress) -> Upgraded:
    """Build the new files and swap them in. The caller must hold the lock."""
    source = sources.read(folder)
    translation = translate(source)
    if dry_run:
        for done, _ in enumerate(translation.entries, 1):
            progress(done, len(source.entries))
        return build_result(outcome(translation), None)
    remove_staging(folder)
    try:
        build(translation, folder / BUILT, progress)
        swap.complete(folder, BUILT, KEPT, outcome(translation))
        sync_directory(folder)
    except BaseException as error:
        with contextlib.suppress(OSError):
            remove_staging(folder)  # free the disk space so that the old version of tenure can still run
        if isinstance(error, DiskFull) or (isinstance(error, OSError) and error.errno in DISK_FULL_ERRNOS):
            raise DiskFull(
                f"no space left for {folder}: the new files need as much space as the old ones; nothing was changed",
                path=str(folder),
                errno=error.errno,
            ) from error
        raise
    return finish(folder)


def remove_staging(folder: Path) -> None:
    """Remove the files left behind by an interrupted conversion."""
    with contextlib.suppress(FileNotFoundError):
        shutil.rmtree(folder / BUILT)


def finish(folder: Path) -> Upgraded:
    """Swap the new files in. The caller must hold the lock."""
    summary = swap.exchange(folder, BUILT, belongs_to_store)
    return build_result(summary, folder / summary["kept"])


def outcome(translation: Translation) -> dict[str, Any]:
    """Summarise a finished translation."""
    source, store = translation.source, translation.store
    return {
        "cluster_id": str(uuid.UUID(bytes=source.cluster_id)),
        "member_id": source.member_id,
        "last_index": source.last_index,
        "keys": None if store is None else len(store.items),
    }


def build_result(summary: dict[str, Any], kept: Path | None) -> Upgraded:
    """Build an `Upgraded` from the summary that `outcome` returned."""
    return Upgraded(
        uuid.UUID(summary["cluster_id"]), summary["member_id"], summary["last_index"], summary["keys"], kept
    )


# ------------------------------------------------------------------------------------------------------------- building


def translate(source: Source) -> Translation:
    """Return the new log, which is generated lazily.

    Raises:
        StorageError: the snapshot cannot be read, or other members might derive a different store version.
    """
    entries = with_founders(source)
    store = FirstStore()
    if source.snapshot is not None:
        _, state = source.snapshots.read(0, source.snapshot.index, source.snapshot.term)
        if not is_dump(state):
            return Translation(source, None, entries, 0)
        try:
            store.load(state)
        except ValueError as error:
            raise StorageError(f"{source.folder}: {error}", path=str(source.folder)) from None
    elif not has_commands(source.entries):
        return Translation(source, None, entries, 0)
    if (
        store.timestamp
        and not source.command_index_certain
        and not any(entry.kind == NORMAL for entry in source.entries)
    ):
        raise StorageError(
            f"{source.folder}: cannot tell whether entry {source.command_index} changed the group's members, so key "
            "versions might differ between members after the conversion. Start the old version of tenure again, "
            "write a key, and then upgrade; nothing was changed",
            path=str(source.folder),
        )
    version = source.command_index if store.timestamp else 0
    return Translation(source, store, translated(entries, store, version), version)


def build(translation: Translation, built: Path, progress: Progress) -> None:
    """Write the complete new directory and sync it to disk."""
    source = translation.source
    size = max(source.segment_bytes, MIN_SEGMENT_BYTES)
    with WriteAheadLog(built, source.cluster_id, source.member_id, segment_bytes=size) as log:
        if source.snapshot is not None:
            copy_snapshot(translation, SnapshotFolder(built, source.cluster_id))
            snapshot = source.snapshot
            members = (snapshot.voters, snapshot.outgoing, snapshot.learners, snapshot.learners_next)
            log.add_snapshot(0, snapshot.index, snapshot.term, *members, snapshot.auto_leave)
        hard = source.hard
        nonce = group_nonce(source.cluster_id)
        log.add(0, hard=(hard.term, hard.vote, hard.commit, hard.promise_bound_ns, 0, nonce, 0, 0))
        for done, batch in batches(translation.entries):
            log.add(0, entries=batch)
            log.flush()
            progress(done, len(source.entries))
        log.flush()
        log.identify(source.member_id, source.starts)
    members_file.write(built, source.roster)


def copy_snapshot(translation: Translation, into: SnapshotFolder) -> None:
    """Convert the store's snapshot, or copy a custom state machine's snapshot unchanged."""
    source, store = translation.source, translation.store
    snapshot = source.snapshot
    assert snapshot is not None
    if store is None:
        source.snapshots.copy(0, snapshot.index, snapshot.term, into, snapshot)
        return
    size = sum(len(key) + len(value) for key, value, _ in store.contents())
    state = dump(store.contents(), size, version=translation.snapshot_version, time_ms=store.time_ms)
    into.write(0, snapshot, state)


def batches(entries: Iterator[NewEntry]) -> Iterator[tuple[int, list[NewEntry]]]:
    """Split the entries into batches, and yield `(number of entries so far, batch)` for each."""
    batch: list[NewEntry] = []
    size = done = 0
    for entry in entries:
        batch.append(entry)
        size += len(entry[2])
        done += 1
        if size >= BATCH_BYTES or len(batch) >= BATCH_ENTRIES:
            yield done, batch
            batch, size = [], 0
    yield done, batch
