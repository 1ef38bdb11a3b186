"""Builds a new cluster from one member's directory, after the old cluster has permanently lost its majority.

No quorum can be asked. So entries that this member lacks are lost, and its uncommitted entries become committed. The
new cluster has this one member and a new id, so a returning member of the old cluster is never admitted. For one of
several groups, the directory records the old identity, so that the other groups send no client there.

The log and snapshots are rewritten under the new id, with the same entries at the same indexes. There are three
differences: the first entry names this member as the founder, old membership changes become empty entries, and
snapshots carry the new configuration. The promise bound is kept, so the member still waits out its longest promise.

The old files are kept in `before-recovery`, and `swap.py` swaps the new ones in. A crash leaves the old directory,
the new one, or one that cannot be opened until `recover` runs again.
"""

from __future__ import annotations

import contextlib
import dataclasses
import secrets
import shutil
import uuid
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from tenure._process.fork_gate import get_logger
from tenure._raft.membership_status import founding_payload
from tenure._storage.directory import DirectoryLock, identity_of
from tenure._storage.records import Snapshot
from tenure._storage.snapshot_file import SnapshotFolder
from tenure._storage.wal import WriteAheadLog
from tenure.engine._directory import members_file, replaced_file, swap
from tenure.engine._directory.machine_file import files_of_machine, has_python_machine, note_machine
from tenure.engine._directory.members_file import Roster, RosterEntry, sync_directory
from tenure.engine._network.addresses import format_address, parse_dial_address
from tenure.errors import CorruptLog, ForeignCluster, InvalidArgument, StorageError

if TYPE_CHECKING:
    import os
    from collections.abc import Iterator

    from tenure._storage.records import Entry, RecoveredGroup
    from tenure.engine._directory.share import Share

__all__ = ["Recovered", "Survivor", "pending", "recover", "survey", "survivor"]

logger = get_logger("tenure.engine")

BUILT = "recovered"
COMPLETE, MOVED = swap.COMPLETE, swap.MOVED  # kept for programs written for earlier releases
KEPT = "before-recovery"
ENTRY_NORMAL, ENTRY_FOUNDING = 0, 3
BATCH_BYTES = 4 << 20
RENEW_ROSTER = (
    "remove that file, start the member with `tenure serve` and the settings of all groups, stop it, and then recover"
)


class LogEnd(NamedTuple):
    """How far one group's log reaches; see `Survivor`. All are 0 if this member has nothing of that group."""

    last_index: int
    last_term: int
    commit_index: int


@dataclasses.dataclass(frozen=True, slots=True)
class Survivor:
    """A summary of a directory from which a cluster could be recovered.

    Attributes:
        cluster_id: the cluster that it belongs to.
        member_id: the member that it belongs to.
        last_index: the index of its last entry. Of several survivors, choose the greatest `(last_term, last_index)`.
        last_term: the term of its last entry.
        commit_index: a lower bound on the commit index; it may be 0 although entries are committed.
        promise_s: how long it will wait, at most, before it leads.
        groups: the end of each group's log. The indexes and the term above are those of the first group.
    """

    cluster_id: uuid.UUID
    member_id: int
    last_index: int
    last_term: int
    commit_index: int
    promise_s: float
    groups: tuple[LogEnd, ...] = ()


@dataclasses.dataclass(frozen=True, slots=True)
class Recovered:
    """The new cluster, and where the old files are kept."""

    cluster_id: uuid.UUID
    member_id: int
    base_index: int
    kept: Path
    groups: int = 1
    share: Share | None = None


def survey(directory: str | os.PathLike[str], member_id: int) -> Survivor:
    """Summarise the directory. As at any start, the log is verified and a torn tail is truncated.

    Raises:
        ForeignCluster: the directory is another member's.
        StorageError: the directory is damaged, or another process uses it.
    """
    with opened(Path(directory), member_id) as log:
        return surveyed(Path(directory), log.recovered(), *owner(Path(directory)))


def recover(directory: str | os.PathLike[str], member_id: int, address: str) -> Recovered:
    """Make a new cluster of this directory's member; `address` is where other members will reach it.

    A name in `address` is stored as it is, and resolved whenever it is dialled.

    Raises:
        ForeignCluster: the directory is another member's.
        InvalidArgument: there is nothing in it, or `address` is invalid.
        StorageError: the directory is damaged, or another process uses it, or it is full.
    """
    folder = Path(directory)
    built = folder / BUILT
    address = format_address(*parse_dial_address("address", address))
    try:
        if pending(folder):
            with DirectoryLock(folder):
                return finish(folder)
        with opened(folder, member_id) as log:
            old_cluster, _ = owner(folder)
            with contextlib.suppress(FileNotFoundError):
                shutil.rmtree(built)
            build(folder, log.recovered(), old_cluster, member_id, address)
            sync_directory(folder)
            return finish(folder)
    except OSError as error:
        raise StorageError(f"{folder}: {error}", path=str(folder), errno=error.errno) from error


def pending(directory: str | os.PathLike[str]) -> bool:
    """Whether an interrupted recovery must be finished before the directory can be used."""
    return swap.pending(Path(directory), BUILT)


def survivor(directory: str | os.PathLike[str]) -> int:
    """Return the id of the directory's member, even after an interrupted recovery.

    Raises:
        StorageError: the directory has no member, or its identity is unreadable.
    """
    folder = Path(directory)
    return owner(folder / BUILT if pending(folder) else folder)[1]


def owner(folder: Path) -> tuple[uuid.UUID, int]:
    """The cluster and the member that a directory belongs to.

    Raises:
        StorageError: the directory has no member, or its identity is unreadable.
    """
    found = identity_of(folder)
    if found is None:
        raise StorageError(f"{folder} holds no member", path=str(folder))
    return uuid.UUID(bytes=found[0]), found[1]


@contextlib.contextmanager
def opened(folder: Path, member_id: int) -> Iterator[WriteAheadLog]:
    """Open the directory's log, which also locks the directory."""
    cluster_id, found = owner(folder)
    if found != member_id:
        raise ForeignCluster(
            f"{folder} belongs to member {found}, not to {member_id}",
            path=str(folder),
            found=str(found),
            expected=str(member_id),
        )
    with WriteAheadLog(folder, cluster_id.bytes, member_id) as log:
        yield log


def surveyed(folder: Path, groups: dict[int, RecoveredGroup], cluster_id: uuid.UUID, member_id: int) -> Survivor:
    """Summarise all groups of the directory."""
    if recorded_roster(folder) is None:
        doubt_share(folder / members_file.FILE_NAME)
    ends = tuple(
        LogEnd(*last_of(groups[number]), groups[number].hard.commit) if number in groups else LogEnd(0, 0, 0)
        for number in range(max(recorded_groups(folder), max(groups, default=0) + 1))
    )
    if not any(end.last_index for end in ends):
        raise InvalidArgument("the log is empty: there is nothing to recover", field="directory")
    promise_ns = max(group.hard.promise_bound_ns for group in groups.values())
    return Survivor(cluster_id, member_id, *ends[0], promise_ns / 1e9, ends)


def doubt_share(file: Path) -> None:
    """Only this lost file knew the share. Without it, one group's keys would become a store that looks whole."""
    try:
        remains = file.read_bytes()
    except OSError:
        remains = b""
    if b'"share"' in remains or b'"version": 2' in remains:
        raise StorageError(f"{file} is damaged, and belongs to one of several groups: {RENEW_ROSTER}", path=str(file))
    logger.warning(
        "%s is missing or damaged, so the directory is taken for a whole store. If its settings have `group`, do "
        "not go on, or go back to the files in %s; %s",
        file,
        KEPT,
        RENEW_ROSTER,
    )


def recorded_groups(folder: Path) -> int:
    """The number of groups, which decides where keys belong. The log lacks those that never reached this member."""
    roster = recorded_roster(folder)
    return 1 if roster is None else roster.groups


def recorded_share(folder: Path) -> Share | None:
    """Which group of a larger store the directory belongs to. The new cluster is the same group."""
    roster = recorded_roster(folder)
    return None if roster is None else roster.share


def recorded_roster(folder: Path) -> Roster | None:
    try:
        return members_file.read(folder)
    except StorageError:  # recovery writes a new file
        return None


def last_of(group: RecoveredGroup) -> tuple[int, int]:
    """Index and term of the last entry."""
    if group.entries:
        return group.entries[-1].index, group.entries[-1].term
    return (0, 0) if group.snapshot is None else (group.snapshot.index, group.snapshot.term)


# ------------------------------------------------------------------------------------------------------------- building


def build(
    folder: Path, groups: dict[int, RecoveredGroup], old_cluster: uuid.UUID, member_id: int, address: str
) -> None:
    """Durably write the complete new directory below the old one."""
    found = surveyed(folder, groups, old_cluster, member_id)
    last_index = found.last_index
    new_cluster = uuid.uuid4()
    built = folder / BUILT
    with WriteAheadLog(built, new_cluster.bytes, member_id) as log:
        old_snapshots = SnapshotFolder(folder, old_cluster.bytes)
        new_snapshots = SnapshotFolder(built, new_cluster.bytes)
        for number, group in groups.items():
            copy_snapshots(number, group, member_id, old_snapshots, new_snapshots)
            copy_log(number, group, member_id, log)
    roster = Roster(
        new_cluster,
        (member_id,),
        base_index=last_index,
        entries=(RosterEntry(member_id, address, last_index),),
        groups=len(found.groups),
        share=recorded_share(folder),
    )
    members_file.write(built, roster)
    if roster.share is not None:
        replaced_file.write(built, replaced_file.read(folder) | {(roster.share.group, groups[0].hard.group_nonce)})
    note_machine(str(built), in_python=has_python_machine(folder), sync=True)
    for path in files_of_machine(folder):
        members_file.replace_file(built / path.name, path.read_bytes(), mode=0o600)
    about = {"cluster_id": str(new_cluster), "member_id": member_id, "base_index": last_index}
    swap.complete(folder, BUILT, KEPT, about)


def copy_snapshots(
    number: int, group: RecoveredGroup, member_id: int, old: SnapshotFolder, new: SnapshotFolder
) -> None:
    """Copy every intact snapshot that matches the log. A compacted log needs at least one."""
    base = 0 if group.snapshot is None else group.snapshot.index
    terms = {entry.index: entry.term for entry in group.entries}
    if group.snapshot is not None:
        terms[group.snapshot.index] = group.snapshot.term
    damage: CorruptLog | None = None
    copied = 0
    for index, term in old.list(number):
        if terms.get(index) != term:
            continue
        try:
            old.copy(number, index, term, new, Snapshot(index, term, voters=(member_id,)))
            copied += 1
        except CorruptLog as error:
            logger.warning("%s is skipped: it is damaged at offset %d", error.path, error.offset)
            damage = error
    if base and not copied:
        raise damage or StorageError("the snapshot that the log starts from is missing")


def copy_log(number: int, group: RecoveredGroup, member_id: int, log: WriteAheadLog) -> None:
    """Copy the log, without the old group's membership changes."""
    if group.snapshot is not None:
        log.add_snapshot(number, group.snapshot.index, group.snapshot.term, voters=(member_id,))
    hard = group.hard
    nonce = secrets.randbits(64) | 1
    # Recovery gives up entries that the member once acknowledged but no longer has.
    log.add(number, hard=(hard.term, hard.vote, hard.commit, hard.promise_bound_ns, hard.founders, nonce, 0, 0))
    batch: list[tuple[int, int, bytes, int]] = []
    size = 0
    for entry in group.entries:
        batch.append(kept_entry(entry, member_id, nonce))
        size += len(entry.data)
        if size >= BATCH_BYTES:
            log.add(number, entries=batch)
            log.flush()
            batch, size = [], 0
    log.add(number, entries=batch)
    log.flush()


def kept_entry(entry: Entry, member_id: int, nonce: int) -> tuple[int, int, bytes, int]:
    """Rewrite an entry for the new cluster. Old membership changes become empty entries."""
    if entry.kind == ENTRY_FOUNDING:
        return entry.term, entry.index, founding_payload(nonce, (member_id,)), ENTRY_FOUNDING
    if entry.kind != ENTRY_NORMAL:
        return entry.term, entry.index, b"", ENTRY_NORMAL
    return entry.term, entry.index, entry.data, ENTRY_NORMAL


def finish(folder: Path) -> Recovered:
    """Swap the new files in. The caller holds the lock."""
    about = swap.exchange(folder, BUILT)
    cluster_id, kept = uuid.UUID(about["cluster_id"]), folder / about["kept"]
    groups, share = recorded_groups(folder), recorded_share(folder)
    return Recovered(cluster_id, about["member_id"], about["base_index"], kept, groups, share)
