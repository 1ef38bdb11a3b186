"""Reads a data directory in the legacy store format, without changing it. The directory must not be in use.

Old segments and snapshots have the same layout as current ones. Only the payloads differ, and the identity file records
their format version. To avoid duplicating the code that distinguishes a torn write from corruption, we reuse the
current log reader. It reads a temporary directory that holds an updated identity file and symlinks to the segments.
"""

import contextlib
import struct
import tempfile
from dataclasses import dataclass
from pathlib import Path
lazy from collections.abc import Iterator

from tenure._process.fork_gate import get_logger
from tenure._storage.directory import identity_of
from tenure._storage.inspection import LogReader
from tenure._storage.records import HardState
from tenure._storage.snapshot_file import SnapshotFolder
from tenure._storage.wal import crc32c
from tenure.engine._directory import members_file
from tenure.errors import CorruptLog, OlderFormat, StorageError
lazy from tenure._storage.records import Entry, Snapshot
lazy from tenure.engine._directory.members_file import Roster

logger = get_logger("tenure.engine")

FIRST_VERSION, TODAYS_VERSION = 1, 2
IDENTITY_BYTES = 64
VERSION_AT, CHECKSUM_AT, CHECKED_FROM, MEMBER_AT = 8, 12, 16, 32
SALT_AT, CAPACITY_AT, SEGMENT_HEAD_BYTES = 48, 56, 128
BATCH_HEAD = struct.Struct("<IIQQQQQIIII")
RECORD_HEAD = struct.Struct("<IHBBII")  # length, record kind, flags, entry kind, group, unused
RECORD_ENTRY = 2
POSITION = struct.Struct("<QQ")  # term, index
ENTRY_NORMAL = 0
LOOK_BACK_ENTRIES = 1000


@dataclass(frozen=True, slots=True)
class Source:
    """The contents of a data directory in the legacy store format.

    Attributes:
        folder: the directory's path.
        cluster_id: the cluster that it belongs to.
        member_id: the member that it belongs to.
        starts: the member's start counter.
        roster: the group's members and addresses.
        segment_bytes: the size of its segments.
        hard: the Raft hard state (term, vote, commit index and lease promise).
        snapshot: the newest intact snapshot that matches the log, or None if the log is replayed from its start.
        command_index: the index of the last entry in the snapshot that is not a membership change.
        command_index_certain: whether `command_index` is reliable. The log may no longer have the entry, and some
            membership changes are recorded nowhere else.
        entries: the log entries after the snapshot.
    """

    folder: Path
    cluster_id: bytes
    member_id: int
    starts: int
    roster: Roster
    segment_bytes: int
    hard: HardState
    snapshot: Snapshot | None
    command_index: int
    command_index_certain: bool
    entries: list[Entry]

    @property
    def snapshots(self) -> SnapshotFolder:
        """The directory's snapshot files."""
        return SnapshotFolder(self.folder, self.cluster_id)

    @property
    def last_index(self) -> int:
        """The index of the last log entry."""
        if self.entries:
            return self.entries[-1].index
        return 0 if self.snapshot is None else self.snapshot.index


def belongs_to_store(name: str) -> bool:
    """Whether a file is part of the log, a snapshot or the member's metadata. Other files are not converted."""
    return name.removesuffix(".new") in ("identity", "members") or name.startswith(("wal-", "snap-", "snapnew-"))


def is_first(folder: Path) -> bool:
    """Whether the directory is in the legacy store format.

    Raises:
        StorageError: the directory has no member data, or its identity file is unreadable.
    """
    try:
        identity = identity_of(folder)
    except OlderFormat as error:
        if error.found != FIRST_VERSION:
            raise
        return True
    if identity is None:
        raise StorageError(f"{folder} does not contain a member's data", path=str(folder))
    return False


def read(folder: Path) -> Source:
    """Read a directory in the legacy store format, without loading the snapshot's contents.

    Raises:
        StorageError: the directory is damaged in a way that the legacy store would also reject.
    """
    identity = (folder / "identity").read_bytes()[:IDENTITY_BYTES]
    roster = members_file.read(folder, "The conversion needs it: copy it from another member")
    if roster is None:
        raise StorageError(
            f"{folder / members_file.FILE_NAME} is missing, so the group's members are unknown", path=str(folder)
        )
    with tempfile.TemporaryDirectory(prefix="tenure-") as name:
        links = Path(name)
        (links / "identity").write_bytes(with_current_version(identity))
        segments = sorted(folder.glob("wal-*.log"))
        for path in segments:
            (links / path.name).symlink_to(path.absolute())
        with original_paths_in_errors(links, folder), LogReader(links) as log:
            groups, _ = log.recover()
            cluster_id, member_id, starts = log.cluster_id, log.host_id, log.start_counter
    if set(groups) - {0}:
        raise StorageError(
            f"{folder} has several groups, which the first release's format does not support", path=str(folder)
        )
    hard, base, entries = groups[0] if groups else (HardState(), None, [])
    snapshot = newest_snapshot(SnapshotFolder(folder, cluster_id), base, entries)
    index = 0 if snapshot is None else snapshot.index
    command, certain = (
        (0, True) if snapshot is None else last_command_index(snapshot, read_entry_kinds(segments, index), roster)
    )
    return Source(
        folder=folder,
        cluster_id=cluster_id,
        member_id=member_id,
        starts=starts,
        roster=roster,
        segment_bytes=segment_bytes(segments),
        hard=hard,
        snapshot=snapshot,
        command_index=command,
        command_index_certain=certain,
        entries=[entry for entry in entries if entry.index > index],
    )


def owner_of(folder: Path) -> tuple[bytes, int]:
    """Return the cluster id and member id from an old directory's identity file."""
    identity = (folder / "identity").read_bytes()
    return identity[CHECKED_FROM:MEMBER_AT], int.from_bytes(identity[MEMBER_AT : MEMBER_AT + 8], "little")


def with_current_version(identity: bytes) -> bytes:
    """Return a copy of the identity file's bytes, updated to the current format version."""
    patched = bytearray(identity)
    struct.pack_into("<I", patched, VERSION_AT, TODAYS_VERSION)
    struct.pack_into("<I", patched, CHECKSUM_AT, crc32c(patched[CHECKED_FROM:], crc32c(patched[:CHECKSUM_AT])))
    return bytes(patched)


@contextlib.contextmanager
def original_paths_in_errors(links: Path, folder: Path) -> Iterator[None]:
    """Rewrite error messages to show the original file's path instead of the symlink's."""
    try:
        yield
    except CorruptLog as error:
        path = str(error.path).replace(str(links), str(folder))
        message = f"{path} is damaged at offset {error.offset}; nothing was changed"
        raise CorruptLog(message, path=path, offset=error.offset) from None
    except StorageError as error:
        path = str(error.path).replace(str(links), str(folder))
        raise StorageError(str(error).replace(str(links), str(folder)), path=path, errno=error.errno) from None


def newest_snapshot(snapshots: SnapshotFolder, base: Snapshot | None, entries: list[Entry]) -> Snapshot | None:
    """Return the newest intact snapshot that matches the log.

    Raises:
        StorageError: the log is compacted, and no snapshot covers its beginning.
    """
    terms = {entry.index: entry.term for entry in entries}
    if base is not None:
        terms[base.index] = base.term
    damage: CorruptLog | None = None
    for index, term in sorted(snapshots.list(0), reverse=True):
        if terms.get(index) != term:
            continue
        try:
            return snapshots.verify(0, index, term)[0]
        except CorruptLog as error:
            logger.warning("skipping %s: it is damaged at offset %d", error.path, error.offset)
            damage = damage or error
    if base is not None and base.index:
        raise damage or StorageError("the snapshot that the log starts from is missing")
    return None


def segment_bytes(segments: list[Path]) -> int:
    """Return the capacity of the newest segment."""
    if not segments:
        return 64 << 20
    with segments[-1].open("rb") as stream:
        return int.from_bytes(stream.read(SEGMENT_HEAD_BYTES)[CAPACITY_AT : CAPACITY_AT + 8], "little")


# ---------------------------------------------------------------------------------------- entries covered by a snapshot


def last_command_index(snapshot: Snapshot, known: dict[int, tuple[int, int]], roster: Roster) -> tuple[int, bool]:
    """Return the index of the snapshot's last entry, ignoring membership changes, and whether the index is reliable.

    The log usually still contains the snapshot's last entries. If not (say, a new member got the snapshot from the
    leader), we fall back on the roster, which records additions and removals but not promotions or demotions.
    """
    changes = {entry.index for entry in roster.entries if entry.index}
    index = snapshot.index
    if known.get(index, (0, 0))[0] != snapshot.term:
        known = {}  # these entries are stale: they came from a deposed leader, or long predate the snapshot
    while index > 1 and (known[index][1] != ENTRY_NORMAL if index in known else index in changes):
        index -= 1
    return index, index in known or voters_are_founders(snapshot, roster)


def voters_are_founders(snapshot: Snapshot, roster: Roster) -> bool:
    """Whether the snapshot's voters are exactly the group's initial voters, and no member has been removed.

    The caller takes this to mean that no member was promoted.
    """
    founders = set(roster.base_voters)
    removed = any(entry.address is None for entry in roster.entries)
    return not removed and not snapshot.outgoing and set(snapshot.voters) == founders


def read_entry_kinds(segments: list[Path], last: int) -> dict[int, tuple[int, int]]:
    """Return `{index: (term, kind)}` for entry `last` and those just before it, omitting any no longer on disk."""
    entries: dict[int, tuple[int, int]] = {}
    newest = 0
    for path in segments:
        for term, index, kind in read_entry_headers(path):
            for overwritten in range(index + 1, newest + 1):
                entries.pop(overwritten, None)
            newest = index
            if last - LOOK_BACK_ENTRIES < index <= last:
                entries[index] = (term, kind)
    return entries


def read_entry_headers(path: Path) -> Iterator[tuple[int, int, int]]:
    """Yield the term, index and kind of each entry in a segment."""
    with path.open("rb") as stream:
        salt = stream.read(SEGMENT_HEAD_BYTES)[SALT_AT:CAPACITY_AT]
        while len(head := stream.read(BATCH_HEAD.size)) == BATCH_HEAD.size and head[8:16] == salt:
            _, _, _, _, _, size, _, previous, checksum, count, _ = BATCH_HEAD.unpack(head)
            body = stream.read(size)
            if len(body) < size or crc32c(body, previous) != checksum:
                return  # a torn write
            offset = 0
            for _ in range(count):
                length, record, _, kind, _, _ = RECORD_HEAD.unpack_from(body, offset)
                if record == RECORD_ENTRY:
                    term, index = POSITION.unpack_from(body, offset + RECORD_HEAD.size)
                    yield term, index, kind
                offset += RECORD_HEAD.size + (length + 7) // 8 * 8
