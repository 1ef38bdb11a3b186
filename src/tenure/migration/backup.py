"""Backup files: taking one from a running member, checking it, and making a data directory from it.

A backup is a ZIP archive with `manifest.json` and one snapshot file for each group. A restored directory has those
snapshots, a log that begins behind them, and a new group identity. Members of the original cluster therefore refuse
restored ones, even under the same cluster name.
"""

from __future__ import annotations

import contextlib
import dataclasses
import datetime
import hashlib
import json
import secrets
import shutil
import tempfile
import zipfile
import zlib
from pathlib import Path
from typing import IO, TYPE_CHECKING

from tenure._storage.owner import keep_owner
from tenure._storage.records import Snapshot
from tenure._storage.snapshot_file import SnapshotFolder
from tenure._storage.wal import WriteAheadLog
from tenure._version import __version__
from tenure.engine._directory import members_file
from tenure.engine._directory.cluster_name import cluster_uuid
from tenure.engine._directory.share import Share, parse_share, store_name
from tenure.errors import StorageError
from tenure.migration.report import MigrationError
from tenure.migration.unfinished import CHECKPOINT, has_unfinished_import

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from tenure.engine.native import NativeEngine
    from tenure.store import Store

FORMAT = 2  # only for one group of a larger store, which earlier releases must not restore as a whole store
MANIFEST = "manifest.json"
MAX_MANIFEST_BYTES = 1 << 20
CHUNK_BYTES = 1 << 20
SNAPSHOT_S = 600.0
CHANGE_BY_COPY = "restore it as the same group, and copy the keys with `tenure import`, as docs/groups.md describes"
DAMAGE = (zipfile.BadZipFile, zlib.error, EOFError, OSError, KeyError, TypeError, ValueError, RuntimeError)


@dataclasses.dataclass(frozen=True, slots=True)
class Manifest:
    """What a backup contains.

    Attributes:
        id: random, and different for every backup.
        cluster: the name or the UUID of the cluster.
        taken: when the backup began, in ISO 8601.
        version: the version of tenure that made it.
        snapshots: the log index and the term of each group's snapshot.
        unfinished_import: whether `tenure import --follow` was filling the store. Older releases do not record it.
        share: which group of a larger store the cluster is; None: it is a whole store.
    """

    id: str
    cluster: str
    taken: str
    version: str
    snapshots: list[tuple[int, int]]
    unfinished_import: bool = False
    share: Share | None = None


def snapshot_name(group: int, index: int, term: int) -> str:
    """The name of a snapshot file, in a data directory and in a backup."""
    return f"snap-{group:08x}-{index:016x}-{term:016x}"


# --------------------------------------------------------------------------------------------------------------- taking


def new_archive(output: IO[bytes]) -> zipfile.ZipFile:
    """Begin a backup on a stream, which need not be seekable."""
    return zipfile.ZipFile(output, "w", zipfile.ZIP_DEFLATED, compresslevel=1)


def add_manifest(archive: zipfile.ZipFile, manifest: Manifest) -> None:
    """It comes last, so an archive that a failure has cut short has none."""
    fields = {"format": FORMAT, **dataclasses.asdict(manifest)}
    if manifest.share is None:
        fields["format"] = 1
        del fields["share"]
    archive.writestr(MANIFEST, json.dumps(fields))


class Backup:
    """Snapshots of a running member that contain every write acknowledged before this object was made."""

    def __init__(self, engine: NativeEngine, timeout_s: float, store: Store | None = None) -> None:
        """Take the snapshots. Raises `Timeout` if no majority confirms within `timeout_s` that they are current.

        With `store`, the engine is that store's, and may run in another process.
        """
        self._engine, self._store, self._timeout_s = engine, store, timeout_s
        self._taken = datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds")
        self._folder = SnapshotFolder(engine.directory, cluster_uuid(engine.cluster).bytes)
        self._groups = engine.groups if store is None else (engine,)
        # After the fence, each group has applied an entry of this term or of a later one.
        self._min_terms = [one.status().term for one in self._groups]
        if store is None:
            for group in engine.groups:
                group.linearizable_read(timeout=timeout_s)
        self._unfinished_import = self._has_unfinished_import()
        self._indexes = [one.take_snapshot(timeout=SNAPSHOT_S) for one in self._groups]
        self._max_terms = [one.status().term for one in self._groups]

    def _has_unfinished_import(self) -> bool:
        """The read of a store is also its fence."""
        store = self._store
        return (
            has_unfinished_import(self._engine) if store is None else store.exists(CHECKPOINT, timeout=self._timeout_s)
        )

    def write(self, output: IO[bytes]) -> None:
        """Write the archive to a stream, which need not be seekable."""
        snapshots = []
        with new_archive(output) as archive:
            for group in range(len(self._groups)):
                file, index, term = self._open_intact(group)
                with file, archive.open(snapshot_name(group, index, term), "w", force_zip64=True) as member:
                    shutil.copyfileobj(file, member, CHUNK_BYTES)
                snapshots.append((index, term))
            # An import may have begun or ended while the snapshots were taken, so the store is asked before and after.
            unfinished = self._unfinished_import or self._has_unfinished_import()
            share = self._engine._share if self._store is None else None
            manifest = Manifest(
                secrets.token_hex(16), self._engine.cluster, self._taken, __version__, snapshots, unfinished, share
            )
            add_manifest(archive, manifest)

    def _open_intact(self, group: int) -> tuple[IO[bytes], int, int]:
        """As `_open_snapshot`. But if the file is damaged or gone, the member first writes another from its memory."""
        try:
            return self._open_snapshot(group)
        except (OSError, StorageError):
            member = self._groups[group]
            member._replace_snapshot(member.take_snapshot(timeout=SNAPSHOT_S), timeout=SNAPSHOT_S)
            return self._open_snapshot(group)

    def _term_at(self, group: int, index: int) -> int:
        """Find the snapshot's term. If the log once lost its end, a snapshot of lost entries may have that index."""
        possible = range(self._min_terms[group], self._max_terms[group] + 1)
        terms = [term for at, term in self._folder.list(group) if at == index and term in possible]
        if not terms:
            directory = self._engine.directory
            raise StorageError(f"the snapshot at index {index} is missing in {directory}", path=directory)
        return max(terms)

    def _open_snapshot(self, group: int) -> tuple[IO[bytes], int, int]:
        """The snapshot that was taken, or else a newer one, verified. Once it is open, the member may delete it."""
        while True:
            index = self._indexes[group]
            try:
                term = self._term_at(group, index)
                with contextlib.ExitStack() as stack:
                    path = Path(self._engine.directory, snapshot_name(group, index, term))
                    file = stack.enter_context(path.open("rb"))
                    self._folder.verify(group, index, term)
                    stack.pop_all()
                    return file, index, term
            except (OSError, StorageError):
                status = self._groups[group].status()
                if status.counters["snapshot_index"] <= index:
                    raise
                self._indexes[group], self._max_terms[group] = status.counters["snapshot_index"], status.term


# -------------------------------------------------------------------------------------------------------------- reading


def verify(file: IO[bytes], name: str, remedy: str = "copy it again, or use another backup") -> Manifest:
    """Read a whole backup and return its manifest. Raises `MigrationError` if it is damaged or incomplete."""
    try:
        with zipfile.ZipFile(file) as archive:
            with archive.open(MANIFEST) as member:
                found = json.loads(member.read(MAX_MANIFEST_BYTES))
            if found["format"] > FORMAT:
                raise MigrationError(f"{name} needs a newer tenure: version {found['version']} wrote it")
            snapshots = [(index, term) for index, term in found["snapshots"]]
            if not snapshots:
                raise ValueError("it has no snapshot")
            for group, (index, term) in enumerate(snapshots):
                with archive.open(snapshot_name(group, index, term)) as member:
                    while member.read(CHUNK_BYTES):
                        pass
            unfinished, share = bool(found.get("unfinished_import")), parse_share(found.get("share"))
            return Manifest(
                found["id"], found["cluster"], found["taken"], found["version"], snapshots, unfinished, share
            )
    except DAMAGE as error:
        raise MigrationError(f"{name} is not an intact backup ({error}): {remedy}") from error


def restore(
    path: Path, directory: Path, *, cluster: str | None, member_id: int, voters: Sequence[int], as_whole: bool = False
) -> Manifest:
    """Make the data directory of one member of a new cluster.

    Args:
        path: the backup.
        directory: must not exist, or be empty.
        cluster: the new cluster's name, or for a group that of its store; None: that of the original.
        member_id: the member that will use the directory.
        voters: all members. Each needs a directory made from the same backup, `cluster` and `voters`.
        as_whole: make a store with one group from the backup of a group. Otherwise it stays the same group.
    """
    voters = tuple(sorted(set(voters)))
    with path.open("rb") as file:
        manifest = verify(file, str(path))
        identity = cluster_uuid(restored_name(manifest, cluster, as_whole=as_whole))
        roster = members_file.Roster(
            identity,
            voters,
            base_index=manifest.snapshots[0][0],
            groups=len(manifest.snapshots),
            share=None if as_whole else manifest.share,
        )
        with (
            founding(directory, roster, member_id, manifest.id, manifest.snapshots) as built,
            tempfile.TemporaryDirectory(dir=built) as unpacked,
            zipfile.ZipFile(file) as archive,
        ):
            original = SnapshotFolder(unpacked, cluster_uuid(manifest.cluster).bytes)
            for group, (index, term) in enumerate(manifest.snapshots):
                archive.extract(snapshot_name(group, index, term), unpacked)
                original.copy(group, index, term, SnapshotFolder(built, identity.bytes), Snapshot(index, term, voters))
    return manifest


def restored_name(manifest: Manifest, given: str | None, *, as_whole: bool) -> str:
    """Return the name of the cluster that a backup is restored as. Raises `MigrationError`."""
    share = manifest.share
    if share is None:
        return manifest.cluster if given is None else given
    if as_whole:
        if given is None or store_name(given) != given or given in (manifest.cluster, store_name(manifest.cluster)):
            raise MigrationError(f"{share} has only a part of its store's keys: give it another name with --cluster")
        return given
    if given is None:
        return manifest.cluster
    name = share.cluster_in(store_name(given))
    if given not in (name, store_name(given)):
        raise MigrationError(f"the backup has the keys of {share}, so it cannot become {given}: {CHANGE_BY_COPY}")
    return name


@contextlib.contextmanager
def founding(
    directory: Path, roster: members_file.Roster, member_id: int, origin: str, snapshots: Sequence[tuple[int, int]]
) -> Iterator[Path]:
    """Make a member's directory whose logs begin behind `snapshots`. The block puts their files into the folder.

    `origin` identifies the snapshots' contents.
    """
    identity, voters = roster.cluster_id, roster.base_voters
    # Members that are restored on different machines must arrive at the same group identity.
    seed = f"{origin} {identity} {voters}" if len(voters) > 1 else secrets.token_hex()
    nonce = int.from_bytes(hashlib.sha256(seed.encode()).digest()[:8]) | 1
    with staging(directory) as built, WriteAheadLog(built, identity.bytes, member_id) as log:
        yield built
        for group, (index, term) in enumerate(snapshots):
            log.add_snapshot(group, index, term, voters=voters)
            log.add(group, hard=(term, 0, index, 0, 0, nonce, 0, 0))
            log.flush()
        members_file.write(built, roster)


@contextlib.contextmanager
def staging(directory: Path) -> Iterator[Path]:
    """A folder whose files move into the empty `directory` if the block succeeds.

    It lies inside the directory, which may be a mount point. The file `identity` moves last: a member refuses a
    directory that has other files without it, so it never starts from half a restore.
    """
    members_file.make_parents(directory.absolute() / "identity")
    if any(one.name != "lost+found" for one in directory.iterdir()):
        raise MigrationError(f"{directory} is not empty: restore into a new directory")
    built = directory / "restoring"
    built.mkdir()
    keep_owner(built)
    try:
        yield built
        for file in sorted(built.iterdir(), key=lambda one: one.name == "identity"):
            file.rename(directory / file.name)
            members_file.sync_directory(directory)
    finally:
        shutil.rmtree(built, ignore_errors=True)
