"""The initial state onto which the log is replayed, including when a machine object is reused."""

import pytest
from tests.harness.ports import free_addresses

from tenure.coordinator import Coordinator
from tenure.engine import NativeEngine
from tenure.engine._directory import initial_state_file
from tenure.engine._directory.recovery import recover
from tenure.errors import CommandFailed, InvalidArgument, StorageError

from .ledger import Ledger, PlainLedger

REUSED = "another engine has used this"


@pytest.fixture
def address():
    return free_addresses([1])[1]


@pytest.fixture
def start(tmp_path, address):
    def member(machine, name="data", cluster="shop"):
        members = {1: address}
        return Coordinator(
            NativeEngine(machine, directory=tmp_path / name, cluster_id=cluster, member_id=1, members=members)
        )

    return member


def funded(cents=100, kind=Ledger):
    ledger = kind()
    ledger.accounts["ada"] = cents
    return ledger


def balance(shop):
    return shop.read(lambda ledger: ledger.accounts["ada"])


def pay_in(start, ledger, **how):
    with start(ledger, **how) as shop:
        shop.dispatch(b"add ada 5")
        return balance(shop)


def test_a_reused_machine_is_reset_to_its_initial_state(start):
    ledger = funded()
    assert [pay_in(start, ledger) for _ in range(3)] == [105, 110, 115]
    with start(ledger) as shop:
        with pytest.raises(CommandFailed):
            shop.dispatch(b"break ada")
        assert balance(shop) == 115, "a rollback returns to the same state"
        shop.engine.take_snapshot()
    assert pay_in(start, ledger) == 120


def test_stored_initial_state_is_restored_only_if_it_differs(start):
    assert pay_in(start, funded()) == 105
    same, other = funded(), funded(7)
    assert (pay_in(start, same), same.restored) == (110, 0)
    assert (pay_in(start, other), other.restored) == (115, 1)


def test_missing_initial_state_file_is_tolerated_but_a_reused_machine_is_refused(start, tmp_path):
    pay_in(start, funded())
    (path := tmp_path / "data" / initial_state_file.FILE_NAME).unlink()
    ledger = funded(200)
    assert pay_in(start, ledger) == 210
    with pytest.raises(InvalidArgument, match=REUSED):
        pay_in(start, ledger)
    assert not path.exists()


def test_reused_machine_state_is_not_saved_as_initial_state(start):
    pay_in(start, ledger := funded())
    with pytest.raises(InvalidArgument, match=REUSED):
        pay_in(start, ledger, name="other")
    assert pay_in(start, funded(), name="other") == 105


def test_reusing_a_machine_without_snapshots_is_refused(start):
    pay_in(start, ledger := funded(kind=PlainLedger))
    with pytest.raises(InvalidArgument, match="cannot be reset without snapshot and restore"):
        pay_in(start, ledger)
    assert pay_in(start, funded(kind=PlainLedger)) == 110


def test_recovery_keeps_the_initial_state(start, tmp_path, address):
    pay_in(start, ledger := funded())
    made = recover(tmp_path / "data", 1, address)
    assert pay_in(start, ledger, cluster=made.cluster_id) == 110


def test_corrupt_initial_state_or_failing_restore_fails_startup(start, tmp_path):
    pay_in(start, funded())
    amnesiac = funded(7)
    amnesiac.restore = lambda pieces: 1 / 0
    with pytest.raises(InvalidArgument, match=r"initial-state: ZeroDivisionError.* or delete the file"):
        start(amnesiac)
    path = tmp_path / "data" / initial_state_file.FILE_NAME
    path.write_bytes(path.read_bytes().replace(b"100", b"900"))
    with pytest.raises(StorageError, match="is damaged: delete it"):
        start(funded())
    path.unlink()
    assert pay_in(start, funded()) == 110


@pytest.mark.parametrize("pieces", [[], [b""], [b"a", b"", bytes(70_000)]])
def test_initial_state_file_round_trips_its_chunks(tmp_path, pieces):
    initial_state_file.write(tmp_path, pieces, sync=False)
    assert initial_state_file.read(tmp_path) == pieces
    assert (tmp_path / initial_state_file.FILE_NAME).stat().st_mode & 0o077 == 0, "it is as private as the log"
