"""Reads the intact data in a member's directory for `tenure recover`. Read-only; the caller must hold the lock.

A healthy directory is read just as at startup. In a damaged one, every batch with valid checksums is read, even past
the damage. For each group, we choose the intact snapshot from which the log can be replayed furthest. Entries after
a gap are lost, because each entry depends on the state left by the earlier ones.
"""

import errno
import os
import re
import uuid
from collections import defaultdict
from typing import NamedTuple
lazy from collections.abc import Iterable, Iterator
lazy from pathlib import Path

from tenure._storage.error import REMEDIES
from tenure._storage.inspection import LogReader, intact_batches, intact_header
from tenure._storage.records import Entry, HardState, RecoveredGroup, Snapshot
from tenure._storage.snapshot_file import SnapshotFolder
from tenure.engine._directory import closing_snapshots
from tenure.errors import CorruptLog, ForeignCluster, StorageError
lazy from tenure._storage.records import Record

SNAPSHOT_NAME_PATTERN = re.compile(r"snap-([0-9a-f]{8})-([0-9a-f]{16})-([0-9a-f]{16})")
BLOCK_BYTES = 4096


class Remains(NamedTuple):
    """The intact data from which a new cluster can be built.

    Attributes:
        groups: the log of each group.
        snapshots: the intact snapshots that match each log.
        damage: messages that describe damaged files and lost data.
        is_salvaged: whether the logs were rebuilt from fragments. If so, other files may refer to lost entries.
        closed_state: the chunks of the closing snapshot that the first group's log starts from, if any.
    """

    groups: dict[int, RecoveredGroup]
    snapshots: dict[int, list[Snapshot]]
    damage: tuple[str, ...] = ()
    is_salvaged: bool = False
    closed_state: list[bytes] | None = None


def is_damage(error: StorageError) -> bool:
    """Whether `error` means that a file is damaged, missing or permanently unreadable.

    Other errors, such as wrong permissions, must not cause data to be discarded.
    """
    return isinstance(error, CorruptLog) or (type(error) is StorageError and error.errno in (None, errno.EIO))


def describe_corruption(error: StorageError) -> str:
    return f"{str(error).removesuffix(f'. {REMEDIES}').removesuffix('; nothing was changed')}."


def read(folder: Path, cluster_id: uuid.UUID) -> Remains:
    """Return the directory's intact data.

    Raises:
        StorageError: nothing is intact, or reading failed for a reason other than damage.
    """
    snapshots, errors = intact_snapshots(folder, cluster_id)
    reached = 0
    try:
        with LogReader(folder, holds_lock=True) as reader:
            reached = reader.reached
            groups, _ = reader.recover()
            short = list(truncated_segments(reader))
        usable = {number: snapshots_matching_log(group, snapshots[number]) for number, group in groups.items()}
        if all(usable[number] for number, group in groups.items() if group.snapshot is not None):
            return Remains(
                groups, usable, (*short, *(f"{describe_corruption(fault)} It is skipped." for fault in errors))
            )
        errors = errors or [StorageError("the snapshot that the log starts from is missing", path=str(folder))]
    except StorageError as error:
        if not is_damage(error):
            raise
        errors.insert(0, error)
    remains = salvage(folder, cluster_id, snapshots, reached)
    if not remains.groups:
        errors[0].args = (
            (
                f"{describe_corruption(errors[0])} No snapshot is intact, and neither is the start of the log: "
                "restore a backup"
            ),
        )
        raise errors[0]
    return remains._replace(damage=(*map(describe_corruption, errors), *remains.damage))


def truncated_segments(reader: LogReader) -> Iterator[str]:
    for sequence in reader.segments:
        reader.open_segment(sequence)
        if reader.segment.size < reader.segment.capacity:
            lost = "" if reader.reached else " Writes at its end may be lost."
            yield f"{reader.segment.name} is shorter than its header says.{lost}"


def listed_snapshots(folder: Path) -> Iterator[tuple[int, Snapshot]]:
    """Yield the group, index and term of each snapshot, as given by its file name."""
    for name in filter(None, (SNAPSHOT_NAME_PATTERN.fullmatch(path.name) for path in sorted(folder.glob("snap-*")))):
        yield int(name[1], 16), Snapshot(int(name[2], 16), int(name[3], 16))


def intact_snapshots(
    folder: Path, cluster_id: uuid.UUID
) -> tuple[defaultdict[int, list[Snapshot]], list[StorageError]]:
    """Return each group's intact snapshots, oldest first, and an error for each unusable one."""
    files = SnapshotFolder(folder, cluster_id.bytes)
    intact: defaultdict[int, list[Snapshot]] = defaultdict(list)
    errors = []
    for number, snapshot in listed_snapshots(folder):
        try:
            files.verify(number, snapshot.index, snapshot.term)
            intact[number].append(snapshot)
        except StorageError as error:
            if not is_damage(error) and not isinstance(error, ForeignCluster):
                raise
            errors.append(error)
    return intact, errors


def snapshots_matching_log(group: RecoveredGroup, snapshots: list[Snapshot]) -> list[Snapshot]:
    terms = {entry.index: entry.term for entry in group.entries}
    if group.snapshot is not None:
        terms[group.snapshot.index] = group.snapshot.term
    return [snapshot for snapshot in snapshots if terms.get(snapshot.index) == snapshot.term]


# -------------------------------------------------------------------------------------------------------- a damaged log


def read_zeroing_bad_blocks(path: Path) -> bytes:
    """Read a file, substituting zeros for unreadable blocks."""
    with path.open("rb", buffering=0) as file:
        blocks = []
        for offset in range(0, os.fstat(file.fileno()).st_size, BLOCK_BYTES):
            try:
                blocks.append(os.pread(file.fileno(), BLOCK_BYTES, offset))
            except OSError as error:
                if error.errno != errno.EIO:
                    raise
                blocks.append(bytes(BLOCK_BYTES))
    return b"".join(blocks)


def owner_of_log(folder: Path) -> tuple[uuid.UUID, int] | None:
    """Return the cluster id and member id if the intact segment headers agree on them, otherwise None."""
    owners = {intact_header(read_zeroing_bad_blocks(path)) for path in folder.glob("wal-*.log")}
    ids = [(uuid.UUID(bytes=owner[0]), owner[1]) for owner in owners if owner is not None]
    return ids[0] if len(ids) == 1 else None


class LogFragments:
    """The records of one group, from a log in which batches are missing.

    Attributes:
        hard: the latest hard state.
        last_index: the most recently recorded index of the log's last entry.
        may_have_more_entries: whether later batches are missing, in which case the log may have been longer.
    """

    def __init__(self) -> None:
        self.hard = HardState()
        self.last_index = 0
        self.may_have_more_entries = False
        self._entries: dict[int, Entry] = {}
        self._highest_index = 0
        self._follows_gap = False
        self._committed = 0  # the commit index when the current gap began
        self._breaks: set[int] = set()  # indexes of entries whose predecessor may have been overwritten

    def record_gap(self) -> None:
        """Record that batches are missing at this point."""
        if not self._follows_gap:
            self._committed = self.hard.commit
        self.may_have_more_entries = self._follows_gap = True

    def add(self, record: Record) -> None:
        """Add the next record, in log order."""
        value = record.value
        if isinstance(value, HardState):
            self.hard = value
        elif isinstance(value, Entry):
            self._append(value)
        elif isinstance(value, Snapshot):
            if not record.repeated and value.index in self._entries and self._entries[value.index].term != value.term:
                self._entries.clear()  # superseded by the leader's snapshot
        else:
            self.last_index, self.may_have_more_entries = value, False

    def _append(self, entry: Entry) -> None:
        for index in range(entry.index + 1, self._highest_index + 1):
            self._entries.pop(index, None)
        self._breaks.discard(entry.index)
        before = self._entries.get(entry.index - 1)
        # A missing batch may have overwritten the previous entry, unless that entry was committed or has the same term.
        if self._follows_gap and before is not None and before.term != entry.term and before.index > self._committed:
            self._breaks.add(entry.index)
        self._entries[entry.index] = entry
        self._highest_index = self.last_index = entry.index
        self.may_have_more_entries = self._follows_gap = False

    def behind(self, snapshot: Snapshot) -> list[Entry]:
        """Return the entries that follow `snapshot` without a gap."""
        own = self._entries.get(snapshot.index)
        entries: list[Entry] = []
        index, term = snapshot.index + 1, snapshot.term
        if own is not None and own.term != term and index not in self._breaks:
            return entries  # the snapshot superseded these entries
        while (entry := self._entries.get(index)) and entry.term >= term and not (entries and index in self._breaks):
            entries.append(entry)
            index, term = index + 1, entry.term
        return entries


def read_fragments(
    folder: Path, cluster_id: uuid.UUID, numbers: Iterable[int], reached: int
) -> dict[int, LogFragments]:
    groups = defaultdict(LogFragments, {number: LogFragments() for number in numbers})
    last = 0

    def note_gap() -> None:
        for group in groups.values():
            group.record_gap()

    for path in sorted(folder.glob("wal-*.log")):
        content = read_zeroing_bad_blocks(path)
        if (owner := intact_header(content)) is not None and owner[0] != cluster_id.bytes:
            continue
        for batch in intact_batches(content):
            if batch.number != last + 1:
                note_gap()
            last = batch.number
            for record in batch.records:
                if record.what != "oldest_needed":
                    groups[record.group].add(record)
    if not 0 < reached <= last:
        note_gap()
    return dict(groups)


def intact_closing_snapshots(folder: Path) -> Iterator[tuple[Snapshot, list[bytes]]]:
    """Yield the intact closing snapshots of a replicated object, newest first."""
    for snapshot in closing_snapshots.list_snapshots(folder):
        try:
            yield Snapshot(snapshot.last_index, snapshot.term), snapshot.read()
        except StorageError as error:
            if not is_damage(error):
                raise


def last_term_and_index(start: Snapshot, entries: list[Entry]) -> tuple[int, int]:
    """Return a log's last term and index. As in an election, the log with the greater pair is more up to date."""
    last = entries[-1] if entries else start
    return last.term, last.index


def salvage(folder: Path, cluster_id: uuid.UUID, snapshots: dict[int, list[Snapshot]], reached: int) -> Remains:
    named = list(listed_snapshots(folder))
    pieces = read_fragments(folder, cluster_id, {0, *(number for number, _ in named)}, reached)
    groups, usable, losses, closed_state = {}, {}, [], None
    for number, log in sorted(pieces.items()):
        starts = [*reversed(snapshots.get(number, [])), Snapshot(0, 0)]
        start, entries = max(
            ((snapshot, log.behind(snapshot)) for snapshot in starts), key=lambda pair: last_term_and_index(*pair)
        )
        usable[number] = [start] if start.index else []
        for closed, state in intact_closing_snapshots(folder) if number == 0 else ():
            if last_term_and_index(closed, log.behind(closed)) > last_term_and_index(start, entries):
                start, entries, closed_state, usable[number] = closed, log.behind(closed), state, []
        term, last = last_term_and_index(start, entries)
        if last:
            commit = min(max(log.hard.commit, start.index), last)
            hard = log.hard._replace(term=max(log.hard.term, term), commit=commit)
            groups[number] = RecoveredGroup(hard, start if start.index else None, entries)
        known = max(
            log.last_index, log.hard.commit, *(snapshot.index for group, snapshot in named if group == number), 0
        )
        loss = describe_loss(start.index, last, known, may_go_on=log.may_have_more_entries)
        losses.append(loss if len(pieces) == 1 else f"Group {number}: {loss}")
    return Remains(groups, usable, tuple(losses), is_salvaged=True, closed_state=closed_state)


def describe_loss(start: int, last: int, known: int, *, may_go_on: bool) -> str:
    """Describe what was kept (the snapshot at `start` and the log up to `last`) and what was lost (up to `known`)."""
    kept = [f"the snapshot at index {start:,}"] if start else []
    kept += [f"the log up to index {last:,}"] if last > start else []
    text = f"Intact: {' and '.join(kept) or 'nothing'}. "
    if known > last:
        return f"{text}Lost: the entries {last + 1:,} to {known:,}{', and any later ones' if may_go_on else ''}."
    return f"{text}Lost: {'any later entries; their number is unknown' if may_go_on else 'no entry'}."
