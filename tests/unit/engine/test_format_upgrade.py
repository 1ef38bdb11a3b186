"""Tests for upgrading data directories from the first storage format."""

import errno
import os
import random
import shutil
import struct
import subprocess
import sys
import time
import uuid
from pathlib import Path

import pytest
from click.testing import CliRunner
from tests.harness.skips import installed
from tests.harness.waiting import wait_until

from tenure import errors
from tenure._storage.directory import DirectoryLock, identity_of
from tenure._storage.inspection import LogReader
from tenure._storage.records import Snapshot
from tenure._storage.snapshot_file import SnapshotFolder
from tenure._storage.wal import WriteAheadLog, crc32c
from tenure._store.machine import KeyValueMachine
from tenure._store.store_driver import StoreDriver
from tenure.cli.app import app
from tenure.engine._directory import members_file as roster
from tenure.engine._directory import swap
from tenure.engine._directory.first_store import is_first, pending, upgrade
from tenure.engine._directory.first_store import upgrade as package_upgrade
from tenure.engine._directory.first_store.commands import Flag, Opcode, parse
from tenure.engine._directory.first_store.effects import entry
from tenure.engine._directory.first_store.state import FirstStore
from tenure.engine.native import NativeEngine

CLUSTER = uuid.UUID("5f0c9d9e-7f6b-4f0e-9d5a-0c7c3f1c2b11")
SECOND = 1000 << 16  # in timestamp units
NOW_MS = 1_700_000_000_000
NOW = NOW_MS << 16
CHANGE = 2  # entry kind of a membership change
VOTERS = (1, 2)


def command(opcode: Opcode, *arguments: bytes, flags: int = 0, hint: int = NOW, instant: int = 0) -> bytes:
    head = struct.pack("<BBHIQq", 1, opcode, flags, len(arguments), hint, instant)
    return head + b"".join(struct.pack("<I", len(one)) + one for one in arguments)


def put(key: bytes, value: bytes) -> bytes:
    return command(Opcode.SET, key, value)


def delta(number: int) -> bytes:
    return number.to_bytes(8, "little", signed=True)


# ---- commands


@pytest.mark.parametrize(
    ("before", "done", "after"),
    [
        ([], put(b"k", b"v"), (b"v", 0)),
        ([put(b"k", b"a")], command(Opcode.SET, b"k", b"v", flags=Flag.NX), (b"a", 0)),
        ([], command(Opcode.SET, b"k", b"v", flags=Flag.XX), None),
        ([], command(Opcode.SET, b"k", b"v", instant=NOW_MS), None),
        ([], command(Opcode.SET, b"k", b"v", instant=NOW_MS + 5), (b"v", NOW_MS + 5)),
        (
            [command(Opcode.SET, b"k", b"a", instant=NOW_MS + 5)],
            command(Opcode.SET, b"k", b"v", flags=Flag.KEEPTTL | Flag.GET),
            (b"v", NOW_MS + 5),
        ),
        (
            [command(Opcode.SET, b"k", b"a", instant=NOW_MS + 5)],
            command(Opcode.SETNX, b"k", b"v", hint=NOW + SECOND),
            (b"v", 0),
        ),
        ([put(b"k", b"a")], command(Opcode.SETNX, b"k", b"v"), (b"a", 0)),
        ([put(b"k", b"a")], command(Opcode.GETSET, b"k", b"v"), (b"v", 0)),
        ([put(b"k", b"a")], command(Opcode.GETDEL, b"k"), None),
        ([put(b"k", b"a")], command(Opcode.DEL, b"other", b"k"), None),
        ([put(b"k", b"a")], command(Opcode.MSET, b"other", b"b", b"k", b"v"), (b"v", 0)),
        ([put(b"k", b"a")], command(Opcode.APPEND, b"k", b"v"), (b"av", 0)),
        ([], command(Opcode.APPEND, b"k", b""), (b"", 0)),
        ([put(b"k", bytes(4 << 20))], command(Opcode.APPEND, b"k", b"v"), (bytes(4 << 20), 0)),
        ([put(b"k", b"-7")], command(Opcode.INCRBY, b"k", delta(3)), (b"-4", 0)),
        ([put(b"k", b"07")], command(Opcode.INCRBY, b"k", delta(3)), (b"07", 0)),
        ([put(b"k", b"9223372036854775807")], command(Opcode.INCRBY, b"k", delta(1)), (b"9223372036854775807", 0)),
        ([put(b"k", b"a")], command(Opcode.CAS, b"k", b"a", b"v"), (b"v", 0)),
        ([put(b"k", b"a")], command(Opcode.CAS, b"k", b"b", b"v"), (b"a", 0)),
        ([], command(Opcode.CAS, b"k", b"", b"v", flags=Flag.ABSENT), (b"v", 0)),
        ([put(b"k", b"a")], command(Opcode.EXPIREAT, b"k", instant=NOW_MS + 9), (b"a", NOW_MS + 9)),
        ([put(b"k", b"a")], command(Opcode.EXPIREAT, b"k", instant=1), None),
        ([put(b"k", b"a")], command(Opcode.EXPIREAT, b"k", instant=NOW_MS + 9, flags=Flag.LATER), (b"a", 0)),
        ([put(b"k", b"a")], command(Opcode.EXPIREAT, b"k", instant=NOW_MS + 9, flags=Flag.ENDING), (b"a", 0)),
        ([command(Opcode.SET, b"k", b"a", instant=NOW_MS + 5)], command(Opcode.PERSIST, b"k"), (b"a", 0)),
        ([put(b"k", b"a")], command(Opcode.FLUSHALL), None),
        (
            [command(Opcode.SET, b"k", b"a", instant=NOW_MS + 5)],
            command(Opcode.COLLECT, b"k", hint=NOW + SECOND),
            None,
        ),
        ([put(b"k", b"a")], command(Opcode.COLLECT, b"k"), (b"a", 0)),
        ([], command(Opcode.BATCH, put(b"k", b"a"), command(Opcode.APPEND, b"k", b"v")), (b"av", 0)),
        # invalid commands
        ([put(b"k", b"a")], command(Opcode.SET, b"k", b"v", flags=Flag.NX | Flag.XX), (b"a", 0)),
        ([put(b"k", b"a")], command(Opcode.BATCH, put(b"k", b"v"), b"else"), (b"a", 0)),
        ([put(b"k", b"a")], put(b"k", b"v") + b"more", (b"a", 0)),
        ([put(b"k", b"a")], b"\x02" + put(b"k", b"v")[1:], (b"a", 0)),
    ],
)
def test_legacy_command_has_the_same_effect_in_both_stores(before, done, after):
    old, new = FirstStore(), StoreDriver()
    for index, one in enumerate([*before, done], 1):
        assert new.apply(index, 1, entry(1, None, old.apply(one))) == 0
    assert old.items.get(b"k") == after
    assert {key: (value, end) for (_, key), (_, end, value) in new.committed().items()} == old.items


def test_random_legacy_commands_keep_both_stores_equal():
    rng = random.Random(17)
    old, new = FirstStore(), StoreDriver()
    keys = [b"a", b"b", b"c"]
    for index in range(1, 3000):
        opcode = rng.choice([one for one in Opcode if one not in (Opcode.BATCH, Opcode.CEILING)])
        count = {Opcode.FLUSHALL: 0, Opcode.CAS: 3, Opcode.SETNX: 2, Opcode.SET: 2, Opcode.GETSET: 2}.get(opcode, 1)
        arguments = [rng.choice(keys), *(b"%d" % rng.randrange(3) for _ in range(count - 1))][:count]
        if opcode in (Opcode.MSET, Opcode.APPEND):
            arguments.append(b"1")
        if opcode is Opcode.INCRBY:
            arguments.append(delta(rng.randrange(-9, 9)))
        instant = 0
        if opcode is Opcode.EXPIREAT or (opcode is Opcode.SET and rng.random() < 0.5):
            instant = NOW_MS + index + rng.randrange(-5, 50)
        data = command(opcode, *arguments, hint=NOW + (index << 16), instant=instant)
        assert parse(data) is not None
        assert new.apply(index, 1, entry(1, None, old.apply(data))) == 0
        found = {key: (value, end) for (_, key), (_, end, value) in new.committed().items()}
        assert found == old.items, (index, opcode)


# ---- directories


def as_first(folder: Path) -> Path:
    """Set the format version in the identity file to 1."""
    identity = bytearray((folder / "identity").read_bytes())
    identity[8] = 1
    struct.pack_into("<I", identity, 12, crc32c(identity[16:], crc32c(identity[:12])))
    (folder / "identity").write_bytes(identity)
    return folder


def old_dump(commands: list[bytes]) -> bytes:
    """Return a snapshot in the legacy format."""
    store = FirstStore()
    for one in commands:
        store.apply(one)
    head = struct.pack("<8sIIQQQQ", b"TENUREKV", 1, 0, store.timestamp, store.ceiling, len(store.items), 0)
    items = ((struct.pack("<IIqQ", len(k), len(v), end, 1) + k + v) for k, v, end in store.contents())
    return head + b"".join(items)


def old_directory(
    folder: Path,
    entries,
    *,
    snapshot: int = 0,
    received: bool = False,
    known=(),
    voters=VOTERS,
    state=None,
    sync: bool = False,
) -> Path:
    """Create a legacy data directory. `entries` start at index 1; None is a membership change.

    `snapshot` is the snapshot's index, `voters` its voters, and `state` its content for a custom machine. If `received`
    is set, the snapshot came from the leader, so the log lacks the entries that it covers. `known` lists the indexes at
    which the roster says that members joined.
    """
    with WriteAheadLog(folder, CLUSTER.bytes, 1, segment_bytes=64 << 10, sync=sync) as log:
        log.add(0, hard=(3, 2, len(entries), 400_000_000))
        all_of = [
            (1, i, b"change" if data is None else data, CHANGE * (data is None)) for i, data in enumerate(entries, 1)
        ]
        if not received:
            log.add(0, entries=all_of[:snapshot])
            log.flush()
        if snapshot:
            content = state or old_dump([data for data in entries[:snapshot] if data])
            SnapshotFolder(folder, CLUSTER.bytes, sync=False).write(0, Snapshot(snapshot, 1, voters=voters), [content])
            log.add_snapshot(0, snapshot, 1, voters)
        log.add(0, entries=all_of[snapshot:])
        log.flush()
    found = roster.Roster.beginning(CLUSTER, {1: "10.0.0.1:7101", 2: "10.0.0.2:7101"})
    for index in known:
        found = found.with_entry(index, f"10.0.0.{index}:7101", index)
    roster.write(folder, found, sync=False)
    (folder / "joined").write_text("{}")
    return as_first(folder)


def state_of(folder: Path) -> StoreDriver:
    """Replay a converted directory's log and return the store."""
    store = StoreDriver()
    with LogReader(folder) as log:
        group = log.recover()[0][0]
    if group.snapshot is not None:
        store.load([SnapshotFolder(folder, CLUSTER.bytes).read(0, group.snapshot.index, group.snapshot.term)[1]])
    for one in group.entries:
        if one.kind == 0 and one.data:
            assert store.apply(one.index, one.term, one.data) == 0
    return store


LOG = [
    b"",
    put(b"one", b"1"),
    b"",
    put(b"two", b"2"),
    None,
    put(b"three", b"3"),
    command(Opcode.CEILING, instant=NOW_MS + 9),
]


@pytest.fixture
def directory(tmp_path):
    return old_directory(tmp_path / "member", LOG, snapshot=4, sync=True)


def files(folder: Path) -> dict[str, bytes]:
    return {
        str(one.relative_to(folder)): one.read_bytes()
        for one in folder.rglob("*")
        if one.is_file() and one.name != "lock"
    }


def check_new(folder: Path) -> None:
    """Assert that the upgrade is complete and kept the old files."""
    assert not is_first(folder)
    assert not pending(folder)
    assert not (folder / "upgraded").exists()
    assert is_first(folder / "before-upgrade")
    assert (folder / "joined").exists(), "who joined has forgotten it"
    assert roster.read(folder).addresses == {1: "10.0.0.1:7101", 2: "10.0.0.2:7101"}
    assert {key[1]: value[2] for key, value in state_of(folder).committed().items()} == {
        b"one": b"1", b"two": b"2", b"three": b"3",
    }  # fmt: skip
    with LogReader(folder) as log:
        group = log.recover()[0][0]
    assert group.hard[:4] == (3, 2, 7, 400_000_000)
    assert group.hard.group_nonce != 0
    assert [(one.index, one.term, one.kind) for one in group.entries] == [(5, 1, CHANGE), (6, 1, 0), (7, 1, 0)]
    assert group.snapshot == Snapshot(4, 1, voters=VOTERS)


def test_upgrade_converts_a_directory_and_is_idempotent(directory):
    starts = identity_of(old_identity(directory))[2]
    made = upgrade(directory)
    assert (made.cluster_id, made.member_id, made.last_index, made.keys) == (CLUSTER, 1, 7, 3)
    assert made.kept == directory / "before-upgrade"
    check_new(directory)
    assert identity_of(directory) == (CLUSTER.bytes, 1, starts, 1)
    before = files(directory)
    assert upgrade(directory) is None, "there is nothing more to do"
    assert files(directory) == before


def old_identity(folder: Path) -> Path:
    """Copy the identity file to a new folder, in the current format."""
    into = folder.with_name("readable")
    into.mkdir()
    identity = bytearray((folder / "identity").read_bytes())
    identity[8] = 2
    struct.pack_into("<I", identity, 12, crc32c(identity[16:], crc32c(identity[:12])))
    (into / "identity").write_bytes(identity)
    return into


@pytest.mark.parametrize("last", [5, 7])
def test_upgraded_state_is_independent_of_the_snapshot_index(tmp_path, last):
    """Versions must match even if the snapshot or log ends with a membership change."""
    entries = [b"", put(b"one", b"1"), command(Opcode.SET, b"two", b"2", instant=NOW_MS + 5), None, None, b"", None][
        :last
    ]
    found = set()
    for at in range(last + 1):
        for received in (False, True) if at else (False,):
            known = [index for index in (4, 5, 7) if index <= last] if received else ()
            folder = old_directory(tmp_path / f"{at}-{received}", entries, snapshot=at, received=received, known=known)
            upgrade(folder)
            store = state_of(folder)
            found.add((store.version, store.digest))
    assert len(found) == 1, found


def test_upgrade_of_ambiguous_snapshot_needs_a_later_write(tmp_path):
    """If a received snapshot ends with a promotion, neither the log nor the roster records that. The member would then
    compute different versions than one with the full log.
    """
    entries = [b"", put(b"one", b"1"), None, None]  # a learner joins at 3 and is promoted at 4
    received = old_directory(tmp_path / "received", entries, snapshot=4, received=True, known=[3], voters=(1, 2, 3))
    before = files(received)
    with pytest.raises(errors.StorageError, match="Start the old version of tenure again, write a key"):
        upgrade(received)
    assert files(received) == before

    entries.append(put(b"two", b"2"))
    found = set()
    for at, known in ((0, ()), (4, (3,))):
        folder = old_directory(tmp_path / str(at), entries, snapshot=at, received=at > 0, known=known, voters=(1, 2, 3))
        upgrade(folder)
        found.add((state_of(folder).version, state_of(folder).digest))
    assert len(found) == 1, found


def test_converted_entries_are_independent_of_the_snapshot_index(tmp_path):
    found = {}
    for at in range(len(LOG)):
        folder = old_directory(tmp_path / str(at), LOG, snapshot=at)
        upgrade(folder)
        with LogReader(folder) as log:
            for one in log.recover()[0][0].entries:
                assert found.setdefault(one.index, one) == one
    assert sorted(found) == [1, 2, 3, 4, 5, 6, 7]


def test_upgrade_preserves_the_log_of_a_python_machine(tmp_path):
    folder = old_directory(tmp_path / "member", [b"", b"+job", b"", None, b"-"])
    assert upgrade(folder).keys is None
    with LogReader(folder) as log:
        entries = log.recover()[0][0].entries
    assert [(one.index, one.data, one.kind) for one in entries[1:]] == [
        (2, b"+job", 0), (3, b"", 0), (4, b"change", CHANGE), (5, b"-", 0),
    ]  # fmt: skip


def test_upgrade_preserves_snapshots_of_custom_compiled_machines(tmp_path):
    folder = old_directory(tmp_path / "member", [b"", b"+job", b"-"], snapshot=2, state=b"its own")
    assert upgrade(folder).keys is None
    assert SnapshotFolder(folder, CLUSTER.bytes).read(0, 2, 1) == (Snapshot(2, 1, voters=VOTERS), b"its own")
    with LogReader(folder) as log:
        assert [one.data for one in log.recover()[0][0].entries] == [b"-"]


def test_concurrent_upgrades_convert_the_directory_once(directory, monkeypatch):
    """Another process completes the upgrade between the format check and taking the lock."""

    def lock(folder):
        monkeypatch.undo()
        upgrade(folder)
        return DirectoryLock(folder)

    monkeypatch.setattr(upgrade_module(), "DirectoryLock", lock)
    assert upgrade(directory) is None
    check_new(directory)


def test_a_long_log_is_written_in_chunks(tmp_path, monkeypatch):
    monkeypatch.setattr(upgrade_module(), "BATCH_BYTES", 1000)
    seen = []
    folder = old_directory(tmp_path / "member", [b"", *(put(b"%d" % i, bytes(100)) for i in range(100))])
    assert upgrade(folder, progress=lambda done, entries: seen.append((done, entries))).keys == 100
    assert len(seen) > 5
    assert seen[-1] == (101, 101)
    assert len(state_of(folder).committed()) == 100


def upgrade_module():

    return sys.modules[package_upgrade.__module__]


# ---- failures


class PowerCut(BaseException):
    """Simulates a crash without cleanup."""


def cut_after(monkeypatch, steps: int) -> list[str]:
    """Raise `PowerCut` after `steps` file system operations."""
    seen: list[str] = []
    over = []

    def step(name, original):
        def instead(*arguments, **how):
            if over or len(seen) == steps:
                over.append(True)
                raise PowerCut
            seen.append(name)
            return original(*arguments, **how)

        return instead

    module = upgrade_module()
    monkeypatch.setattr(Path, "rename", step("rename", Path.rename))
    monkeypatch.setattr(Path, "replace", step("replace", Path.replace))
    monkeypatch.setattr(swap, "sync_directory", step("sync", lambda _: None))
    monkeypatch.setattr(module, "sync_directory", step("sync", lambda _: None))
    monkeypatch.setattr(module, "copy_snapshot", step("snapshot", module.copy_snapshot))
    monkeypatch.setattr(module, "build", step("build", module.build))
    monkeypatch.setattr(shutil, "rmtree", step("rmtree", shutil.rmtree))
    return seen


def test_upgrade_resumes_after_a_crash_at_any_step(directory, tmp_path, monkeypatch):
    pristine = tmp_path / "pristine"
    shutil.copytree(directory, pristine)
    old = files(pristine)
    outcomes = set()
    for steps in range(1000):
        shutil.rmtree(directory)
        shutil.copytree(pristine, directory)
        with monkeypatch.context() as patch:
            seen = cut_after(patch, steps)
            try:
                upgrade(directory)
            except PowerCut:
                pass
            else:
                break
        if pending(directory):
            with pytest.raises(errors.StorageError):  # must not look like a new directory
                WriteAheadLog(directory, CLUSTER.bytes, 1)
            assert upgrade(directory, dry_run=True).keys == 3
            outcomes.add("refused")
        elif is_first(directory):
            assert old.items() <= files(directory).items()
            outcomes.add("old")
        else:
            outcomes.add("new")
        upgrade(directory)
        check_new(directory)
        assert {f"before-upgrade/{name}" for name in old if name != "joined"} <= set(files(directory))
    assert outcomes == {"old", "refused", "new"}
    assert len(seen) > 15


def test_a_dry_run_changes_nothing(directory):
    before = files(directory)
    made = upgrade(directory, dry_run=True)
    assert (made.last_index, made.keys, made.kept) == (7, 3, None)
    assert files(directory) == before


def test_upgrade_on_a_full_disk_leaves_the_directory_unchanged(directory, monkeypatch):
    before = files(directory)

    def full(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(upgrade_module(), "copy_snapshot", full)
    with pytest.raises(errors.DiskFull):
        upgrade(directory)
    assert files(directory) == before


def test_upgrade_rejects_a_locked_directory(directory):
    before = files(directory)
    with DirectoryLock(directory), pytest.raises(errors.DirectoryLocked):
        upgrade(directory)
    assert files(directory) == before


@pytest.mark.parametrize("what", ["identity", "members", "snap-*", "wal-*"])
def test_upgrade_names_the_corrupt_file_and_changes_nothing(directory, what):
    path = next(directory.glob(what))
    data = bytearray(path.read_bytes())
    at = {"identity": 20, "members": 40, "snap-*": 1200, "wal-*": 128 + 64 + 20}[what]
    data[at] ^= 1
    path.write_bytes(data)
    before = files(directory)
    with pytest.raises(errors.StorageError, match=path.name):
        upgrade(directory)
    assert files(directory) == before


def test_upgrade_rejects_an_empty_or_missing_directory(tmp_path):
    for folder in (tmp_path, tmp_path / "absent"):
        with pytest.raises(errors.StorageError, match="does not contain a member's data"):
            upgrade(folder)
    assert not list(tmp_path.iterdir())


# ---- CLI


def test_cli_continues_after_an_invalid_directory(directory, tmp_path):
    done = CliRunner().invoke(app, ["upgrade", "--dry-run", str(directory)])
    assert (done.exit_code, done.stdout) == (0, f"{directory}: can be converted: member 1, 3 keys, up to entry 7\n")
    done = CliRunner().invoke(app, ["upgrade", str(tmp_path / "absent"), str(directory)])
    assert done.exit_code == 1
    assert done.stderr == f"tenure: {tmp_path / 'absent'} does not contain a member's data\n"
    assert done.stdout.endswith(f"up to entry 7; the old files are in {directory / 'before-upgrade'}\n")
    done = CliRunner().invoke(app, ["upgrade", str(directory)])
    assert (done.exit_code, done.stdout) == (0, f"{directory}: nothing to do\n")


def test_older_format_error_suggests_tenure_upgrade(directory):
    with pytest.raises(errors.OlderFormat, match=f"tenure upgrade {directory}"):
        WriteAheadLog(directory, CLUSTER.bytes, 1)


# ---- upgrade on open


def opened(directory: Path, *, member_id: int = 1) -> NativeEngine:
    members = {member_id: "127.0.0.1:0", 9: "127.0.0.1:1"}
    return NativeEngine(
        KeyValueMachine(), directory=directory, cluster_id=CLUSTER, member_id=member_id, members=members
    )


def test_opening_a_member_converts_its_directory(tmp_path, monkeypatch):
    """Opening also resumes an interrupted upgrade, but never converts another member's directory."""
    directory = old_directory(tmp_path / "member", [b"", put(b"one", b"1"), put(b"two", b"2")], snapshot=2)
    for moves in (0, 1):
        before = files(directory)
        with pytest.raises(errors.ForeignCluster):
            opened(directory, member_id=2)
        assert files(directory) == before
        with monkeypatch.context() as patch:
            cut_after(patch, 7 + moves)
            with pytest.raises(PowerCut):
                opened(directory)
    assert pending(directory)
    with opened(directory) as engine:
        wait_until(lambda: engine.status().last_index == 3)
    assert is_first(directory / "before-upgrade")
    assert (directory / "joined").exists()


# ---- CLI in a subprocess


def large_directory(folder: Path) -> Path:
    """Create a directory with 30,000 commands and a snapshot."""
    entries = [b"", *(put(b"key %d" % (i % 5000), b"%d" % i * 5) for i in range(30_000))]
    return old_directory(folder, entries, snapshot=10_000)


def start_upgrade(folder: Path) -> subprocess.Popen:
    return subprocess.Popen(
        [sys.executable, "-m", "tenure.cli", "upgrade", str(folder)],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def finish_upgrade(folder: Path) -> tuple[int, str, str]:
    """Run the upgrade. Return (exit code, stdout, stderr)."""
    with start_upgrade(folder) as process:
        out, err = process.communicate(timeout=120)
    return process.returncode, out, err


@pytest.mark.long
@pytest.mark.system
@pytest.mark.timeout(600)
def test_killed_upgrade_resumes_when_run_again(tmp_path):
    """Kills the process at a random time, or as soon as it starts writing."""
    pristine = large_directory(tmp_path / "pristine")
    old = files(pristine)
    directory = Path(shutil.copytree(pristine, tmp_path / "member"))
    began = time.monotonic()
    assert finish_upgrade(directory)[0] == 0
    whole_s = time.monotonic() - began
    meant = state_of(directory).digest
    rng = random.Random(17)
    found = []
    for attempt in range(8):
        shutil.rmtree(directory)
        shutil.copytree(pristine, directory)
        with start_upgrade(directory) as process:
            if attempt % 2:
                time.sleep(whole_s * rng.uniform(0.2, 1.0))
            else:
                wait_until(lambda: (directory / "upgraded").exists() or process.poll() is not None)
            process.kill()
        found.append((directory / "upgraded").exists())
        code, out, err = finish_upgrade(directory)
        assert (code, err) == (0, ""), out
        assert state_of(directory).digest == meant
        assert {f"before-upgrade/{name}" for name in old if name != "joined"} <= set(files(directory))
    print(f"killed {len(found)} times, {sum(found)} of them while it wrote")
    assert any(found), "no kill came while it wrote"


@pytest.mark.system
def test_cli_reports_a_full_disk_and_keeps_the_old_files(tmp_path):
    if os.geteuid() != 0:
        pytest.skip("only root can mount a tmpfs")
    disk = tmp_path / "disk"
    disk.mkdir()
    pristine = large_directory(tmp_path / "pristine")
    capacity = sum(map(len, files(pristine).values())) * 5 // 4
    mounted = subprocess.run(
        [installed("mount"), "-t", "tmpfs", "-o", f"size={capacity}", "tmpfs", str(disk)],
        capture_output=True,
        text=True,
        check=False,
    )
    if mounted.returncode:
        pytest.skip(f"no tmpfs can be mounted here: {mounted.stderr.strip()}")
    try:
        directory = Path(shutil.copytree(pristine, disk / "member"))
        code, out, err = finish_upgrade(directory)
        assert (code, out) == (1, "")
        assert err == (
            f"tenure: no space left for {directory}: the new files need as much space as the old ones; "
            "nothing was changed\n"
        )
        assert files(directory) == files(pristine)
        subprocess.run(["mount", "-o", f"remount,size={3 * capacity}", str(disk)], check=True)
        assert finish_upgrade(directory)[0] == 0
        assert len(state_of(directory).committed()) == 5000
    finally:
        subprocess.run(["umount", str(disk)], check=True)
