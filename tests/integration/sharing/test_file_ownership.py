"""File ownership when root writes to the directory of a service that runs as another user."""

import contextlib
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from tests.harness.ports import free_addresses

import tenure
from tenure.engine._directory import recovery

pytestmark = [pytest.mark.skipif(os.geteuid() != 0, reason="only root can act for two users")]

SERVICE = (4242, 4343)
WITHOUT_PRIVILEGES = """
import os, sys, tenure
tenure.open("warm", shared=True).close()  # its modules may be readable for root alone
os.setuid(4242)
tenure.open("data", shared=sys.argv[1] == "True")
"""


def owners(folder):
    found = [folder.lstat()]
    for one in folder.rglob("*"):
        with contextlib.suppress(FileNotFoundError):  # a running member renames its temporary files
            found.append(one.lstat())
    return {(one.st_uid, one.st_gid) for one in found}


def give_away(folder):
    for one in [folder, *folder.rglob("*")]:
        os.chown(one, *SERVICE)


@pytest.fixture
def data(tmp_path):
    with tenure.open(tmp_path / "data") as store:
        store["key"] = b"value"
    (tmp_path / "data" / "version").unlink()
    give_away(tmp_path / "data")
    return tmp_path / "data"


@pytest.mark.parametrize("shared", [False, True])
def test_opening_as_root_preserves_file_ownership(data, shared):
    (data / "lock").unlink()
    with tenure.open(data, shared=shared) as store:
        store["key"] = b"other"
        store.engine.take_snapshot()
        assert owners(data) == {SERVICE}
    assert owners(data) == {SERVICE}


def test_owner_is_taken_from_existing_files_rather_than_the_directory(data):
    os.chown(data, 0, 0)
    tenure.open(data).close()
    assert set.union(*map(owners, data.iterdir())) == {SERVICE}


def test_root_owned_files_are_not_chowned_to_the_directory_owner(tmp_path):
    tenure.open(tmp_path).close()
    os.chown(tmp_path, *SERVICE)
    tenure.open(tmp_path).close()
    assert set.union(*map(owners, tmp_path.iterdir())) == {(0, 0)}


@pytest.mark.parametrize("shared", [False, True])
def test_new_directory_inherits_parent_owner(tmp_path, shared):
    give_away(tmp_path)
    tenure.open(tmp_path / "state" / "data", shared=shared).close()
    assert owners(tmp_path) == {SERVICE}


def test_recovery_keeps_the_owner(data):
    recovery.recover(data, 1, "127.0.0.1:7101")
    assert owners(data) == {SERVICE}


def test_restored_files_belong_to_the_directory_owner(tmp_path):
    def run(*arguments):
        subprocess.run([sys.executable, "-m", "tenure.cli", *map(str, arguments)], check=True, capture_output=True)

    admin = free_addresses([1])[1]
    with tenure.open(tmp_path / "original", admin=admin):
        run("backup", tmp_path / "backup", "--admin", admin)
    (tmp_path / "restored").mkdir()
    give_away(tmp_path / "restored")
    run("restore", tmp_path / "backup", tmp_path / "restored")
    assert (tmp_path / "restored" / "identity").exists()
    assert owners(tmp_path / "restored") == {SERVICE}


def test_chown_does_not_follow_symlinks(data, tmp_path):
    (tmp_path / "elsewhere").touch()
    (data / "version.new").symlink_to(tmp_path / "elsewhere")
    tenure.open(data).close()
    assert (tmp_path / "elsewhere").stat().st_uid == 0


@pytest.mark.parametrize(("name", "shared"), [("members", True), ("identity", False)])
def test_permission_error_names_the_file_owner(name, shared):
    with tempfile.TemporaryDirectory() as top:  # other users cannot enter pytest's folders
        tenure.open(data := Path(top, "data")).close()
        give_away(Path(top))
        os.chown(data / name, 777, 777)
        (data / name).chmod(0o600)
        command = [sys.executable, "-c", WITHOUT_PRIVILEGES, str(shared)]
        said = subprocess.run(command, cwd=top, capture_output=True, text=True, check=False).stderr
    assert f"{name} belongs to user 777, and this process runs as 4242" in said


def test_existing_directory_does_not_inherit_its_parents_owner(tmp_path):
    give_away(tmp_path)
    (tmp_path / "data").mkdir()
    tenure.open(tmp_path / "data").close()
    assert owners(tmp_path / "data") == {(0, 0)}
