"""How an engine treats its arguments, and what a failed open leaves behind."""

import contextlib
import itertools
import linecache
import sys
import threading
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import replace

import pytest
from tests.harness.local_cluster import CLUSTER_ID
from tests.harness.ports import free_addresses
from tests.harness.timing import STABLE
from tests.harness.waiting import collect_garbage, wait_until

from tenure import errors
from tenure._dev import file_faults
from tenure._redis.codec import encode
from tenure._store.machine import KeyValueMachine
from tenure.engine import Engine, LeaseProvider, LeaseReader, Members, NativeEngine, State, native
from tenure.engine._runtime.first_release import EarlierCalls

from .dictionary import Dictionary


def open_alone(directory, address, *, machine=KeyValueMachine, config=STABLE):
    return NativeEngine(
        machine(), directory=directory, cluster_id=CLUSTER_ID, member_id=1, members={1: address}, config=config
    )


def test_the_directory_stays_the_one_it_was_when_the_working_directory_changes(tmp_path, monkeypatch):
    """Also when there is one of the same name: the log would continue there, and not be found at the next start."""
    (tmp_path / "here").mkdir()
    (tmp_path / "there" / "member").mkdir(parents=True)
    config = replace(STABLE, segment_bytes=1 << 21, snapshot_every=0)
    monkeypatch.chdir(tmp_path / "here")
    with open_alone("member", free_addresses([1])[1], config=config) as engine:
        engine.wait_for_leader()
        monkeypatch.chdir(tmp_path / "there")
        for i in range(30):
            last = engine.propose(encode((b"SET", b"k%d" % i, bytes(200_000)))).index
    assert list((tmp_path / "there" / "member").iterdir()) == []
    monkeypatch.chdir(tmp_path / "here")
    with open_alone("member", free_addresses([1])[1], config=config) as engine:
        engine.wait_for_leader()
        assert engine.linearizable_read() >= last


def test_a_parent_directory_that_cannot_be_synced_is_a_warning(tmp_path, caplog):
    """Some file systems know no sync of a directory. An error of the disk is another matter."""
    try:
        file_faults.configure("fail_sync=1:EINVAL")  # the first is that of the name
        with open_alone(tmp_path / "1", free_addresses([1])[1]) as engine:
            engine.wait_for_leader()
            assert engine.propose(encode((b"SET", b"k", b"v"))).index
        assert f"the entry for {tmp_path / '1'} could not be synced" in caplog.text
        file_faults.configure("fail_sync=1:EIO")
        with pytest.raises(errors.StorageError):
            open_alone(tmp_path / "2", free_addresses([1])[1])
    finally:
        file_faults.clear()


@pytest.mark.parametrize("host", ["a..b", "x" * 64 + ".example", "\ud800"])
def test_what_cannot_be_a_name_of_a_host_is_refused_by_name(tmp_path, host):
    with pytest.raises(errors.InvalidArgument, match="members"):
        open_alone(tmp_path / "1", f"{host}:7000")


def test_more_members_than_a_group_can_have_are_refused_by_name(tmp_path):
    members = dict.fromkeys(range(2, 60), free_addresses([2])[2]) | free_addresses([1])
    with pytest.raises(errors.InvalidArgument, match="members"):
        NativeEngine(Dictionary(), directory=tmp_path / "1", cluster_id=CLUSTER_ID, member_id=1, members=members)


OPENING = ("__init__", "_open", "_assemble", "_start")


class CtrlC:
    """Raises KeyboardInterrupt at one line of the opening of an engine; `came` says whether there is such a line."""

    def __init__(self, at):
        self.left, self.came = at, False

    def look(self, frame, event, _):
        if frame.f_code.co_filename != native.__file__ or frame.f_code.co_name not in OPENING:
            return None
        line = linecache.getline(frame.f_code.co_filename, frame.f_lineno).strip()
        # between the end of a `with` block and its exit the interpreter checks for no signal
        if event == "line" and not line.startswith("with "):
            self.left -= 1
            if self.left == 0:
                self.came = True
                raise KeyboardInterrupt
        return self.look


def own_threads():
    return {one for one in threading.enumerate() if one.name.startswith("tenure")}


def test_ctrl_c_at_any_line_of_the_opening_leaves_nothing_open(tmp_path):
    address, of_other_tests = free_addresses([1])[1], own_threads()
    for at in range(1, 200):
        ctrl_c = CtrlC(at)
        sys.settrace(ctrl_c.look)
        try:
            with contextlib.suppress(KeyboardInterrupt):
                open_alone(tmp_path / "1", address, machine=Dictionary).close(graceful=False)
        finally:
            sys.settrace(None)
        collect_garbage()
        wait_until(lambda: own_threads() <= of_other_tests, f"the threads end after Ctrl-C at line {at}")
        if not ctrl_c.came:
            break
    assert at > 30
    open_alone(tmp_path / "1", address, machine=Dictionary).close(graceful=False)


@pytest.fixture
def faults():
    yield file_faults
    file_faults.clear()


def test_a_write_that_a_new_leader_holds_back_is_answered_when_the_member_fails(tmp_path, faults):
    """Its own first entry is not applied yet, so nothing can be proposed; and then the disk fails."""
    numbers = itertools.count()

    def is_answered():
        """False if the member has voted before the fault was in place."""
        faults.clear()
        with open_alone(tmp_path / str(next(numbers)), free_addresses([1])[1]) as engine, ThreadPoolExecutor(1) as pool:
            faults.configure("stall_sync=3:until_told,fail_sync=3:EIO")  # the first are of the vote and its mark
            try:
                wait_until(
                    lambda: engine.applied_index or (engine.state is State.LEADER and faults.calls()["sync"] >= 3)
                )
                if engine.applied_index:
                    return False
                write = pool.submit(engine.propose, encode((b"SET", b"k", b"v")))
                assert not wait([write], timeout=0.2).done
            finally:
                faults.let_syncs_go()
            assert isinstance(write.exception(), errors.MemberFailed)
            assert engine.state is State.FAILED
            return True

    wait_until(is_answered)


def test_an_engine_shows_what_is_for_its_users(one):
    protocols = (Engine, LeaseProvider, LeaseReader, Members)
    promised = {name for protocol in protocols for name in dir(protocol) if not name.startswith("_")}
    own = {
        "aio", "cluster", "config", "directory", "groups", "name_commands", "peers", "port", "redis_address",
        "redis_counters", "redis_threads", "state_machine", "take_snapshot", "wait_for_leader",
        "certificate_expiries", "history", "try_local_read", "last_quorum_ack_ns",
    }  # fmt: skip
    earlier = {name for name in dir(EarlierCalls) if not name.startswith("_")}
    assert {name for name in dir(one.engines[1]) if not name.startswith("_")} == promised | own | earlier
