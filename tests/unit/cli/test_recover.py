"""`tenure recover`: nothing happens until the operator has typed the confirmation."""

import json
import shlex
import uuid

import pytest
from click.testing import CliRunner

from tenure._storage.directory import identity_of
from tenure._storage.wal import WriteAheadLog
from tenure.cli.app import app
from tenure.engine._directory import members_file, recovery, swap
from tenure.engine._directory.members_file import Roster

OLD = uuid.UUID("5f0c9d9e-7f6b-4f0e-9d5a-0c7c3f1c2b11")
UNDERSTOOD = "--yes-i-understand-that-writes-may-be-lost"


@pytest.fixture
def directory(tmp_path):
    with WriteAheadLog(tmp_path / "2", OLD.bytes, 2) as log:
        log.add(0, hard=(7, 2, 1, 0), entries=[(7, 1, b""), (7, 2, b"two")])
        log.flush()
    return tmp_path / "2"


def recover(directory, *more, member="2", address="10.0.0.2:7101", typed=""):
    whom = [] if member is None else ["--id", member]
    where = [] if address is None else ["--address", address]
    return CliRunner().invoke(app, ["recover", str(directory), *whom, *where, *more], input=typed)


def cluster_of(directory):
    return uuid.UUID(bytes=identity_of(directory)[0])


def test_typed_confirmation_starts_recovery(directory):
    done = recover(directory, typed="recover member 2\n")
    assert done.exit_code == 0, done.output
    assert "ends at index 2 of term 7; entries up to 1 are known to be committed" in done.stderr
    new = cluster_of(directory)
    assert new != OLD
    assert f"tenure serve --cluster {new} --id 2 --member 2=10.0.0.2:7101 --directory {directory}" in done.stdout


def test_the_printed_commands_are_quoted_for_a_shell(directory):
    directory = directory.rename(directory.with_name("the shop's data"))
    printed = recover(directory, address="[::1]:7101", typed="recover member 2\n").stdout
    with_flags, with_file = (shlex.split(line) for line in printed.splitlines() if "tenure serve" in line)
    assert with_flags[-2:] == ["--directory", str(directory)]
    assert "--member '2=[::1]:7101'" in printed
    assert with_file == ["tenure", "serve", "FILE", "--id", "2", "--directory", str(directory)]
    assert f'cluster = "{cluster_of(directory)}"' in printed


@pytest.mark.parametrize("typed", ["", "\n", "y\n", "yes\n", "recover member 1\n", "recover\n"])
def test_wrong_confirmation_changes_nothing(directory, typed):
    done = recover(directory, typed=typed)
    assert done.exit_code == 2
    assert "nothing was changed" in done.stderr
    assert cluster_of(directory) == OLD
    assert not (directory / "recovered").exists()


def test_member_id_defaults_to_the_one_in_the_directory(directory, tmp_path):
    done = recover(directory, UNDERSTOOD, "--json", member=None)
    assert done.exit_code == 0, done.output
    assert json.loads(done.stdout)["member"] == 2
    assert recover(tmp_path, UNDERSTOOD, member=None).stderr == f"tenure: {tmp_path} does not contain a member's data\n"


def test_confirmation_flag_skips_the_prompt(directory):
    done = recover(directory, UNDERSTOOD, "--json")
    assert done.exit_code == 0, done.output
    answer = json.loads(done.stdout)
    assert answer == {
        "cluster": str(cluster_of(directory)),
        "member": 2,
        "base_index": 2,
        "kept": str(directory / "before-recovery"),
    }


def test_wrong_member_id_or_empty_directory_exits_1(directory, tmp_path):
    (tmp_path / "nothing").mkdir()
    for where, member in ((directory, "3"), (tmp_path / "nothing", "2")):
        done = recover(where, UNDERSTOOD, member=member)
        assert done.exit_code == 1
        assert done.stderr.startswith("tenure: ")
    assert cluster_of(directory) == OLD


@pytest.mark.parametrize("address", ["", "10.0.0.2", "10.0.0.2:0", "10.0.0.2:port"])
def test_a_malformed_address_is_refused(directory, address):
    assert recover(directory, UNDERSTOOD, address=address).exit_code == 2
    assert cluster_of(directory) == OLD


ALONE = Roster.beginning(OLD, {2: "10.0.0.7:7101"})
TWO = Roster.beginning(OLD, {1: "10.0.0.1:7101", 2: "10.0.0.7:7101"})


@pytest.mark.parametrize(
    "roster",
    [ALONE, TWO.with_entry(1, None, 2), Roster(OLD, (2,), entries=TWO.entries)],
    ids=["founded alone", "shrunk", "its settings list another"],
)
@pytest.mark.parametrize(("given", "address"), [(None, "10.0.0.7:7101"), ("10.0.0.2:7101", "10.0.0.2:7101")])
def test_a_lone_member_keeps_its_address_by_default(directory, roster, given, address):
    members_file.write(directory, roster)
    done = recover(directory, UNDERSTOOD, address=given)
    assert members_file.read(directory).addresses == {2: address}
    assert f"--member 2={address} " in done.stdout
    arguments = f"'{directory}', cluster='{cluster_of(directory)}', member_id=2, members={{2: '{address}'}}"
    assert done.stdout.endswith(f"    tenure.open({arguments})\n")


@pytest.mark.parametrize(
    "roster",
    [None, TWO, ALONE.with_entry(3, "10.0.0.3:7101", 2), Roster(OLD, (1, 2), entries=ALONE.entries), Roster(OLD, (2,))],
    ids=["no file", "two", "grown", "another without an address", "no address"],
)
def test_address_is_required_if_it_cannot_be_inferred(directory, roster):
    if roster is not None:
        members_file.write(directory, roster)
    done = recover(directory, UNDERSTOOD, address=None)
    assert (done.exit_code, "--address is required" in done.stderr) == (2, True)
    assert cluster_of(directory) == OLD


def replace_by_member_5(directory):
    """Keep host id 2 in the directory, but list the host as member 5 in the roster."""
    with WriteAheadLog(directory, OLD.bytes, 2) as log:
        log.identify(5, 9)
    members_file.write(directory, ALONE.with_entry(5, ALONE.addresses[2], 1).with_entry(2, None, 2))


def test_replaced_sole_member_keeps_its_address(directory):
    replace_by_member_5(directory)
    assert recover(directory, UNDERSTOOD, address=None).exit_code == 0
    assert members_file.read(directory).addresses == ALONE.addresses


def test_removed_member_does_not_inherit_a_peer_address(directory):
    members_file.write(directory, TWO.with_entry(2, None, 2))
    assert "--address is required" in recover(directory, UNDERSTOOD, address=None).stderr


def test_a_lone_member_with_a_damaged_identity_keeps_its_address(directory):
    members_file.write(directory, ALONE)
    (directory / "identity").write_bytes(bytes((directory / "identity").stat().st_size))
    assert recovery.sole_member_address(directory, 2) == ALONE.addresses[2]


def test_resuming_recovery_of_a_sole_member_needs_no_address(directory, monkeypatch):
    def move_once(*arguments, **more):
        move(*arguments, **more)
        raise KeyboardInterrupt

    members_file.write(directory, ALONE)
    move = swap.move
    with monkeypatch.context() as patch:
        patch.setattr(swap, "move", move_once)
        assert recover(directory, UNDERSTOOD, address=None).exit_code == 1
    assert members_file.read(directory) is None
    assert recover(directory, address=None).exit_code == 0
    assert members_file.read(directory).addresses == ALONE.addresses
