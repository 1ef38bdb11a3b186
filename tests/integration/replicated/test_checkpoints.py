"""A restart or a rollback begins at a recent checkpoint."""

import time

import pytest
from tests.harness.timing import STABLE
from tests.harness.waiting import wait_until

from tenure.engine._directory import closing_snapshots, pieces_file
from tenure.engine._machines import checkpoints, time_shares
from tenure.errors import CommandFailed, StorageError
from tenure.replicated import Replicated

PROGRAM = """
import threading, uuid

FEE = 1
elsewhere = []

class Brittle:
    def __setstate__(self, state):
        raise ValueError("cannot be loaded")

    def __getstate__(self):
        return True

class Shop:
    def __init__(self):
        self.cents, self.ids = 0, []

    @command
    def sell(self):
        self.cents += 100 - FEE
        self.ids.append(uuid.uuid4())
        return self.cents, self.ids[-1]

    @command
    def keep(self, expression):
        self.kept = eval(expression)

    @command
    def note(self):
        elsewhere.append(1)

    @command
    def fail(self):
        self.cents = -1
        raise KeyError
"""
HIGHER_FEE = ("FEE = 1", "FEE = 5")


@pytest.fixture(autouse=True)
def unlimited_time(monkeypatch):
    """Gives each call a checkpoint before its answer, however slow the machine is."""
    monkeypatch.setattr(time_shares, "SAVINGS_S", 1000)
    monkeypatch.setattr(time_shares, "MAX_PAUSE_S", 1000)
    monkeypatch.setattr(checkpoints, "QUICK_S", 1000)


@pytest.fixture
def start(deploy, tmp_path):
    members = []

    def start(*changes):
        """Kill the running member, and start another version."""
        if members:
            members[-1].close(graceful=False)
        module = deploy(PROGRAM, *changes)
        members.append(Replicated(module.Shop, tmp_path, config=STABLE))
        return members[-1], module.Shop

    yield start
    members[-1].close(graceful=False)


def contents(member):
    return member.read(lambda shop: (shop.cents, shop.ids))


def codes(member):
    return [notice.code for notice in member.engine.status().notices]


def newest_index(directory):
    return max((snapshot.last_index for snapshot in closing_snapshots.list_snapshots(directory)), default=0)


def test_killed_member_replays_no_call(start, tmp_path, caplog):
    member, cls = start()
    ids = [member.call(cls.sell)[1] for _ in range(3)]
    assert len(closing_snapshots.list_snapshots(tmp_path)) == 1
    assert contents(start(HIGHER_FEE)[0]) == (297, ids)
    assert "has changed" not in caplog.text


def test_rollback_replays_no_call(start):
    member, cls = start()
    ids = [member.call(cls.sell)[1] for _ in range(3)]
    with pytest.raises(CommandFailed):
        member.call(cls.fail)
    assert contents(member) == (297, ids)


def test_slow_checkpoint_is_taken_after_the_answer(start, tmp_path, monkeypatch):
    monkeypatch.setattr(checkpoints, "QUICK_S", 0)
    member, cls = start()
    _, id = member.call(cls.sell)
    wait_until(lambda: newest_index(tmp_path) == member.engine.applied_index)
    assert contents(start()[0]) == (99, [id])


def test_member_that_has_used_its_share_takes_a_checkpoint_later(start, tmp_path):
    member, cls = start()
    member.call(cls.sell)
    share, before = member.engine._runner._object_pump._checkpoints.share, newest_index(tmp_path)
    share.due_s = time.monotonic() + 1000
    member.call(cls.sell)
    assert newest_index(tmp_path) == before
    share.due_s = 0
    wait_until(lambda: newest_index(tmp_path) > before)


@pytest.mark.parametrize("limit", ["bytes", "time"])
def test_large_state_gets_no_checkpoint_and_no_notice(start, tmp_path, monkeypatch, limit):
    member, cls = start()
    member.call(cls.sell)
    before = newest_index(tmp_path)
    if limit == "time":
        monkeypatch.setattr(time_shares, "MAX_PAUSE_S", -1)
    member.call(cls.keep, f"bytes({checkpoints.MAX_BYTES})" if limit == "bytes" else "None")
    assert (newest_index(tmp_path), codes(member)) == (before, [])


@pytest.mark.parametrize("damage", ["missing", "empty", "torn"])
def test_log_replaces_a_checkpoint_that_a_power_cut_has_spoilt(start, tmp_path, damage):
    member, cls = start()
    member.call(cls.sell)
    member.close(graceful=False)
    (path,) = tmp_path.glob("closed-*")
    if damage == "missing":
        path.unlink()
    else:
        path.write_bytes(path.read_bytes()[: 100 if damage == "torn" else 0])
    assert contents(start()[0])[0] == 99


def test_checkpoint_does_not_replace_the_synced_snapshot_that_the_member_started_from(start, tmp_path):
    member, cls = start()
    member.call(cls.sell)
    member.close()
    (closed,) = tmp_path.glob("closed-*")
    member, cls = start()
    member.call(cls.sell)
    assert closed.exists()


def test_no_checkpoint_loses_a_global_that_a_replay_rebuilds(start):
    member, cls = start()
    member.call(cls.note)
    member.call(cls.note)
    member, cls = start()
    assert member.read(lambda _: cls.note.__globals__["elsewhere"]) == [1, 1]


def test_state_from_a_replay_with_changed_code_is_stored_only_after_a_snapshot(start, tmp_path):
    member, cls = start()
    member.call(cls.sell)
    member.close(graceful=False)
    closing_snapshots.list_snapshots(tmp_path)[0].remove()
    member, cls = start(HIGHER_FEE)
    member.call(cls.keep, "1")
    assert contents(member)[0] == 95
    assert contents(start()[0])[0] == 99, "the previous code can still rebuild the state"
    start()[0].close(graceful=False)
    for snapshot in closing_snapshots.list_snapshots(tmp_path):
        snapshot.remove()
    member, cls = start(HIGHER_FEE)
    contents(member)
    member.engine.take_snapshot()
    member.call(cls.keep, "2")
    assert newest_index(tmp_path) == member.engine.applied_index


@pytest.mark.parametrize("cause", ["PicklingError", "StorageError"])
def test_failed_checkpoint_is_reported_until_one_succeeds(start, monkeypatch, caplog, cause):
    def fail(*_, **__):
        raise StorageError("the disk is full")

    member, cls = start()
    with monkeypatch.context() as patches:
        if cause == "StorageError":
            patches.setattr(pieces_file, "write", fail)
        member.call(cls.keep, "lambda: 0" if cause == "PicklingError" else "1")
        (notice,) = member.engine.status().notices
    assert notice.code == "checkpoint_failed"
    assert f"a checkpoint of Shop could not be taken ({cause}" in notice.message
    member.call(cls.keep, "2")
    wait_until(lambda: not codes(member))
    assert caplog.text.count("could not be taken") == 1


def test_rollback_replays_the_log_if_the_checkpoint_cannot_be_loaded(start, caplog):
    member, cls = start()
    member.call(cls.sell)
    member.call(cls.keep, "Brittle()")
    with pytest.raises(CommandFailed):
        member.call(cls.fail)
    assert member.read(lambda shop: (shop.cents, type(shop.kept).__name__)) == (99, "Brittle")
    assert "a checkpoint of Shop could not be loaded (ValueError" in caplog.text
