"""Tests for the identity, format and locking of a data directory."""

import os
import struct
import subprocess
import sys
from pathlib import Path

import pytest

from tenure import errors
from tenure._dev import file_faults
from tenure._storage.directory import identity_of
from tenure._storage.wal import WriteAheadLog, crc32c

OTHER = b"another cluster!"


def everything(folder):
    return {path.name: path.read_bytes() for path in folder.iterdir()}


def test_start_counter_increments_on_every_open(open_log):
    seen = []
    for _ in range(3):
        with open_log() as log:
            seen.append((log.fresh, log.start_counter))
    assert seen == [(True, 1), (False, 2), (False, 3)]


def test_new_log_syncs_the_parent_even_if_the_directory_exists(open_log, tmp_path):
    """A killed process may have created the directory without syncing its parent."""
    syncs = []
    for name in ("new", "there"):
        if name == "there":
            (tmp_path / name).mkdir()
        file_faults.configure("short_write=1000000")  # only enables call counting
        open_log(tmp_path / name).close()
        syncs.append(file_faults.calls()["sync"])
    assert syncs == [7, 7]


def test_start_counter_survives_power_loss(open_log):
    file_faults.configure("hold_unsynced")
    for expected in (1, 2, 3):
        with open_log() as log:
            assert log.start_counter == expected
            file_faults.lose_power()


def test_reassigned_member_id_persists_when_opened_with_either_id(open_log, folder):
    with open_log() as log:
        assert log.member_id == 7
        log.add(0, entries=[(1, 1, b"kept")])
        log.flush()
        log.identify(12, 41)
        assert log.member_id == 12
    for host, starts in ((7, 42), (12, 43), (7, 44)):
        with open_log(host=host) as log:
            assert (log.member_id, log.start_counter) == (12, starts)
            assert log.recovered()[0].entries[0].data == b"kept"
    assert identity_of(folder)[1:] == (7, 44, 12)
    with pytest.raises(errors.ForeignCluster):
        open_log(host=8)


def test_foreign_directory_is_rejected_and_left_unchanged(open_log, folder):
    open_log().close()
    before = everything(folder)
    for stranger in ({"cluster": OTHER}, {"host": 8}):
        with pytest.raises(errors.ForeignCluster) as caught:
            open_log(**stranger)
        assert caught.value.path == str(folder / "identity")
    assert everything(folder) == before


@pytest.mark.parametrize(("version", "kind"), [(9, errors.NewerFormat), (1, errors.OlderFormat)])
def test_other_format_version_is_rejected_and_left_unchanged(open_log, folder, version, kind):
    """Version 1 is the legacy format, whose log holds commands instead of effects."""
    open_log().close()
    identity = bytearray((folder / "identity").read_bytes())
    identity[8] = version
    struct.pack_into("<I", identity, 12, crc32c(identity[16:], crc32c(identity[:12])))
    (folder / "identity").write_bytes(identity)
    before = everything(folder)
    with pytest.raises(kind) as caught:
        open_log()
    assert (caught.value.path, caught.value.found, caught.value.supported) == (str(folder / "identity"), version, 2)
    assert everything(folder) == before


def test_any_bit_flip_in_the_identity_file_is_detected(open_log, folder):
    open_log().close()
    identity = (folder / "identity").read_bytes()
    for position in range(len(identity) * 8):
        broken = bytearray(identity)
        broken[position // 8] ^= 1 << position % 8
        (folder / "identity").write_bytes(broken)
        with pytest.raises(errors.StorageError, match="identity is damaged"):
            open_log()


def test_a_directory_with_unrelated_files_is_not_touched(open_log, folder):
    folder.mkdir()
    (folder / "thesis.txt").write_text("years of work")
    with pytest.raises(errors.StorageError) as caught:
        open_log()
    assert caught.value.path == str(folder / "thesis.txt")
    assert everything(folder) == {"thesis.txt": b"years of work"}
    assert str(caught.value).startswith(f"{folder} is not a tenure data directory, and already contains 'thesis.txt'")
    assert str(caught.value).endswith("a new or empty directory of its own")


def test_parent_of_a_data_directory_is_not_reported_as_corrupt(open_log, folder):
    (folder / "member-1").mkdir(parents=True)
    (folder / "member-1" / "identity").touch()
    with pytest.raises(errors.StorageError, match=r"already contains 'member-1'.* of its own$"):
        open_log()


def test_log_without_an_identity_file_is_rejected(open_log, folder):
    open_log().close()
    (folder / "identity").unlink()
    with pytest.raises(errors.StorageError) as caught:
        open_log()
    assert "wal-" in caught.value.path
    assert str(caught.value).startswith(f"{folder}: not a complete tenure data directory")


def test_open_directory_is_locked_against_other_processes(open_log, folder):
    code = (
        "import sys; from tenure import errors; from tenure._storage.wal import WriteAheadLog\n"
        "try: WriteAheadLog(sys.argv[1], bytes(range(16)), 7)\n"
        "except errors.DirectoryLocked as error: print(error.pid, error)\n"
        "else: print('opened')\n"
    )

    def other_process():
        return subprocess.run(
            [sys.executable, "-c", code, str(folder)], capture_output=True, text=True, check=True
        ).stdout.strip()

    with open_log() as log:
        name = Path("/proc/self/comm").read_text().strip()
        assert other_process().startswith(f"{os.getpid()} process {os.getpid()} ({name}) is using {folder}")
        with pytest.raises(errors.DirectoryLocked, match=r"this process has .* open already"):
            open_log()
        log.add(1, hard=(1, 1, 1, 1))
        log.flush()
    assert other_process() == "opened"


def test_overlong_path_is_rejected(tmp_path):
    with pytest.raises(errors.StorageError):
        WriteAheadLog("/" + "x" * 600, OTHER, 1)
