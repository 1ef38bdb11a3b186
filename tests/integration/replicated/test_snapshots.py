"""Snapshots of a replicated class: verification by test-loading, frequency, and the snapshot taken at shutdown."""

import abc
import gc
import inspect
import io
import operator
import os
import shutil
import subprocess
import sys
import threading
import types
import typing
from dataclasses import replace

import pytest
from sortedcontainers import SortedKeyList
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_addresses
from tests.harness.timing import SHORT_PROMISES, STABLE
from tests.harness.waiting import HANG_S, wait_until

from tenure.config import Config, UsualValue
from tenure.engine._directory import pieces_file
from tenure.engine._directory.recovery import recover
from tenure.engine._machines import snapshots
from tenure.errors import CommandFailed, InvalidArgument
from tenure.replicated import Replicated, command

from .stock import Short, Stock, left

pytestmark = pytest.mark.usefixtures("without_checkpoints")

ended: list[str] = []
loading, may_load = threading.Event(), threading.Event()


class Node:
    """Cannot be unpickled, because the cycle through a set hashes it before its state is restored."""

    def __init__(self):
        self.name = "node"
        self.peers = {self}

    def __hash__(self):
        return hash(self.name)


class Interned:
    def __new__(cls, name):
        return super().__new__(cls)


class Finalized:
    def __del__(self):
        ended.append(type(self).__name__)


class Gated:
    def __getstate__(self):
        return True

    def __setstate__(self, state):
        loading.set()
        assert may_load.wait(HANG_S)


class Single:
    one = None

    def __new__(cls):
        cls.one = cls.one or super().__new__(cls)
        return cls.one


class Maker(Stock):
    @command
    def make(self, expression):
        self.made = eval(expression)


class FinalizedMaker(Maker, Finalized):
    pass


class Doubling(Maker):
    """A deployment that changes what a command does."""

    def add(self, article, n=1):
        return super().add(article, 2 * n)


def counters(member):
    return member.engine.status().counters


def closing_files(directory):
    return sorted(directory.glob("closed-*"))


# --------------------------------------------------------------------------------------------------------- verification


@pytest.mark.parametrize(
    ("made", "cause"), [("Node()", "loaded .AttributeError"), ("lambda: 0", "written .PicklingError")]
)
def test_unusable_snapshot_is_discarded_and_the_cause_reported(tmp_path, made, cause):
    admin, config = free_addresses([1])[1], replace(STABLE, snapshot_every=5)
    with Replicated(Maker, tmp_path / "data", config=config, admin=admin) as member:
        member.call(Maker.make, made)
        covered = member.engine.applied_index
        for _ in range(20):
            member.call(Maker.add, "hat")
        with pytest.raises(InvalidArgument, match=f"snapshot of Maker, because its state cannot be {cause}"):
            member.engine.take_snapshot()
        assert [notice.code for notice in member.engine.status().notices] == ["snapshot_failed"]
        backup = [sys.executable, "-m", "tenure", "backup", tmp_path / "backup", "--admin", admin]
        refused = subprocess.run(backup, capture_output=True, text=True, timeout=HANG_S, check=False)
        assert refused.returncode
        assert "could not take a snapshot of Maker" in refused.stderr
        assert counters(member)["snapshot_index"] < covered
    with Replicated(Maker, tmp_path / "data", config=config) as member:
        assert member.read(left) == {"hat": 22}
        member.call(Maker.make, "None")
        assert member.engine.take_snapshot() > covered
        assert not member.engine.status().notices


def test_failed_snapshot_is_retried_with_exponential_backoff(tmp_path, monkeypatch):
    with Replicated(Maker, tmp_path, config=STABLE) as member:
        taker, rests_ns = member.engine._runner.snapshots, []

        class Recording:
            dumped = staticmethod((edge := taker._edge).dumped)

            def checked(self, index, is_sound, rest_ns):
                rests_ns.append(rest_ns)
                self.edge.checked(index, is_sound, rest_ns // 1000)

        monkeypatch.setattr(taker, "_edge", Recording())
        monkeypatch.setattr(snapshots, "SNAPSHOT_PAUSE_FACTOR", 0)
        member.call(Maker.make, "Node()")
        with pytest.raises(InvalidArgument):
            member.engine.take_snapshot()
        wait_until(lambda: len(rests_ns) >= 4)
    assert rests_ns[:4] == [2e9, 4e9, 8e9, 16e9]


def test_calls_and_rollbacks_continue_while_a_snapshot_is_verified(tmp_path):
    loading.clear(), may_load.clear()
    with Replicated(Maker, tmp_path, config=STABLE) as member:
        member.call(Maker.make, "Gated()")
        index = member.engine._request_snapshot(-1)
        assert loading.wait(HANG_S)
        member.call(Maker.add, "hat")
        with pytest.raises(CommandFailed):
            member.call(Maker.spoil)
        assert not counters(member)["snapshot_index"]
        may_load.set()
        wait_until(lambda: counters(member)["snapshot_index"] == index)
        with pytest.raises(CommandFailed):
            member.call(Maker.spoil)
        assert member.read(left) == {"hat": 3}


@pytest.mark.parametrize(("cls", "made"), [(Maker, "Finalized()"), (FinalizedMaker, "[self]")])
def test_snapshot_verification_runs_no_finalizer(tmp_path, cls, made):
    with Replicated(cls, tmp_path, config=STABLE) as member:
        member.call(Maker.make, made)
        gc.collect()
        ended.clear()
        member.engine.take_snapshot()
        gc.collect()
        assert ended == []


def test_verification_copy_is_not_finalized_at_exit(tmp_path):
    program = f"""
from tenure.replicated import Replicated, command

class Counter:
    def __init__(self):
        self.count = 0
    def __del__(self, write=__import__("os").write):
        write(1, b"%d" % self.count)
    @command
    def add(self):
        self.count += 1

with Replicated(Counter, "data").with_timeout({HANG_S}) as member:
    member.call(Counter.add)
    member.engine.take_snapshot(timeout={HANG_S})
del member
__import__("gc").collect()
"""
    done = subprocess.run(
        [sys.executable, "-c", program], cwd=tmp_path, capture_output=True, timeout=HANG_S, check=True
    )
    assert done.stdout in (b"", b"1"), "only the object itself may be finalized"
    assert b"Exception ignored" not in done.stderr


def team():
    """Return a player and ranking whose circular dependency breaks unpickling."""
    player = types.SimpleNamespace(score=1, ranking=SortedKeyList(key=operator.attrgetter("score")))
    player.ranking.add(player)
    return player


def stream():
    return io.StringIO("it has a __del__")


@pytest.mark.parametrize("made", ["team()", "[stream(), Node()]"])
def test_snapshot_with_library_objects_is_still_verified(tmp_path, made):
    with Replicated(Maker, tmp_path, config=STABLE) as member:
        member.call(Maker.make, made)
        with pytest.raises(InvalidArgument, match="cannot be loaded"):
            member.engine.take_snapshot()


@pytest.mark.parametrize("base", [abc.ABC, typing.Generic[typing.AnyStr]])
def test_bound_methods_of_abstract_or_generic_classes_can_be_snapshotted(tmp_path, base):
    cls = types.new_class("Handling", (types.new_class("Base", (base,)), Maker))
    with Replicated(cls, tmp_path, config=STABLE) as member:
        member.call(Maker.make, "{'count': self.count}")
        assert member.engine.take_snapshot()
    with Replicated(cls, tmp_path, config=STABLE) as member:
        assert member.read(lambda state: state.made["count"]("hat")) == 2


@pytest.mark.parametrize("cls", ["Single", "library.Single"])
def test_verification_leaves_singletons_alone(tmp_path, monkeypatch, cls):
    monkeypatch.setitem(sys.modules, "library", library := types.ModuleType("library"))
    monkeypatch.setitem(globals(), "library", library)
    library.__file__ = "site-packages/library.py"
    exec(inspect.getsource(Single), vars(library))
    with Replicated(Maker, tmp_path, config=STABLE) as member:
        member.call(Maker.make, f"vars({cls}()).update(n=1) or {cls}()")
        _, check = member._machine.snapshot_to_check()
        member.call(Maker.make, f"vars({cls}()).update(n=2) or {cls}()")
        check()
        assert member.read(lambda state: state.made.n) == 2
        member.engine.take_snapshot()


class Registered(abc.ABC):  # noqa: B024
    """Has a finalizer, and a registry of subclasses."""

    __slots__ = ("name",)
    subclasses: typing.ClassVar = []

    def __init_subclass__(cls):
        cls.subclasses.append(cls)

    def __del__(self):
        ended.append(type(self).__name__)


class Symbol(str):
    """Interns its objects, and is part of a cycle through a set that only its `__new__` makes loadable."""

    __slots__ = ("key", "peers")
    table: typing.ClassVar = {}

    def __new__(cls, key):
        if key not in cls.table:
            cls.table[key] = symbol = super().__new__(cls, key)
            symbol.key = key
            symbol.peers = {symbol}
        return cls.table[key]

    def __hash__(self):
        return hash(self.key)


class Reduced(Finalized):
    def __reduce__(self):
        return Reduced, ()


class FinalizedSet(Finalized, set):
    """Inherits its `__reduce__`, so it could not be asked to do without one."""


@pytest.mark.parametrize("unsafe", ["Finalized()", "FinalizedSet([1])", "Registered()", "Single()", "Symbol('hat')"])
def test_snapshot_is_verified_without_touching_objects_that_are_unsafe_to_copy(tmp_path, unsafe):
    with Replicated(Maker, tmp_path, config=STABLE) as member:
        member.call(Maker.make, f"[{unsafe}]")
        gc.collect()
        ended.clear()
        member.engine.take_snapshot()
        gc.collect()
        assert ended == Registered.subclasses == []
        member.call(Maker.make, f"[{unsafe}, Node()]")
        with pytest.raises(InvalidArgument, match="cannot be loaded"):
            member.engine.take_snapshot()


def test_snapshot_that_cannot_be_verified_does_not_replace_the_log(tmp_path):
    with Replicated(Maker, tmp_path, config=STABLE) as member:
        member.call(Maker.make, "Reduced()")
        with pytest.raises(InvalidArgument, match=r"would run Reduced\.__del__"):
            member.engine.take_snapshot()


def test_snapshot_of_a_class_with_a_finalizer_is_still_verified(tmp_path):
    with Replicated(FinalizedMaker, tmp_path, config=STABLE) as member:
        member.call(Maker.make, "Node()")
        with pytest.raises(InvalidArgument, match="cannot be loaded"):
            member.engine.take_snapshot()


def test_snapshot_fails_if_custom_new_lacks_getnewargs(tmp_path):
    with Replicated(Maker, tmp_path, config=STABLE) as member:
        member.call(Maker.make, "Interned('hat')")
        with pytest.raises(InvalidArgument, match=r"Interned\.__new__ needs __getnewargs__"):
            member.engine.take_snapshot()


def test_stored_exception_round_trips_through_a_snapshot(tmp_path):
    with Replicated(Maker, tmp_path, config=STABLE) as member:
        member.call(Maker.make, "Short('hat', 2)")
        member.engine.take_snapshot()
    with Replicated(Maker, tmp_path, config=STABLE) as member:
        error = member.read(lambda state: state.made)
    assert (type(error), str(error), error.missing) == (Short, "2 of hat are missing", 2)


class Endless(dict):
    def __len__(self):
        raise TypeError("it has no length")


class DerivedError(Exception):
    def __init__(self, code):
        self.code = code

    args = property(lambda self: (self.code,))


@pytest.mark.parametrize("made", ["Endless()", "DerivedError(7)"])
def test_subclasses_that_override_builtin_members_can_be_snapshotted(tmp_path, made):
    with Replicated(Maker, tmp_path, config=STABLE) as member:
        member.call(Maker.make, made)
        member.engine.take_snapshot()
    with Replicated(Maker, tmp_path, config=STABLE) as member:
        assert member.read(lambda state: repr(state.made)) == repr(eval(made))


def test_take_snapshot_raises_if_snapshots_are_disabled(tmp_path):
    with Replicated(Stock, tmp_path, config=replace(STABLE, snapshot_every=0)) as member:
        member.call(Stock.add, "hat")
        with pytest.raises(InvalidArgument, match="disabled: set snapshot_every"):
            member.engine.take_snapshot()
    assert not closing_files(tmp_path)


@pytest.mark.parametrize("variable", [False, True])
@pytest.mark.parametrize("is_given", [False, True])
def test_snapshots_are_throttled_by_cost_unless_snapshot_every_is_set(tmp_path, monkeypatch, is_given, variable):
    monkeypatch.setattr(snapshots, "SNAPSHOT_PAUSE_FACTOR", 1e9)
    if variable:
        monkeypatch.setenv("TENURE_URL", str(tmp_path))
        monkeypatch.setenv("TENURE_APPLY_LIMIT_S", "20")
        with Replicated(Stock, config=Config(snapshot_every=10_000) if is_given else Config()) as member:
            assert isinstance(member.engine.config.snapshot_every, UsualValue) is not is_given
        return
    with Replicated(Stock, tmp_path, config=replace(STABLE, snapshot_every=5 if is_given else UsualValue(5))) as member:
        member.call(Stock.add, "hat")
        first = member.engine.take_snapshot()
        for _ in range(30):
            member.call(Stock.add, "hat")
        if is_given:
            wait_until(lambda: counters(member)["snapshot_index"] > first + 20)
        else:
            assert counters(member)["snapshot_index"] == first
            assert member.engine.take_snapshot() > first


# --------------------------------------------------------------------------------------------------- shutdown snapshots


def add_one(cls, directory, **how):
    """Open, add a hat, and close. Returns the new count."""
    member = Replicated(cls, directory, config=STABLE)
    try:
        return member.call(cls.add, "hat")
    finally:
        member.close(**how)


def test_after_graceful_close_new_code_applies_only_to_new_calls(tmp_path, caplog):
    assert add_one(Maker, tmp_path) == 3
    assert add_one(Doubling, tmp_path, graceful=False) == 5
    with Replicated(Doubling, tmp_path, config=STABLE) as member:
        with pytest.raises(CommandFailed):
            member.call(Maker.spoil)
        assert member.read(left) == {"hat": 5}, "a rollback returns to that state, too"
        assert (member.engine.status().first_index, counters(member)["snapshot_index"]) == (1, 0)
    assert "code has changed" not in caplog.text


@pytest.mark.parametrize("how", [{"graceful": False}, {"timeout": 0}])
def test_replaying_calls_with_changed_code_logs_a_warning(tmp_path, caplog, how):
    add_one(Maker, tmp_path, **how)
    add_one(Maker, tmp_path, **how)
    assert not closing_files(tmp_path)
    assert "code has changed" not in caplog.text
    assert add_one(Doubling, tmp_path) == 8
    assert caplog.text.count("the code or Python's version has changed since Doubling.add was called") == 1


def test_shutdown_snapshot_is_skipped_if_it_would_exceed_the_timeout(tmp_path, caplog):
    member = Replicated(Maker, tmp_path, config=STABLE)
    member.call(Maker.add, "hat")
    member.engine._runner.snapshots._dump_s = STABLE.shutdown_timeout_s
    member.close()
    assert not closing_files(tmp_path)
    assert "would exceed the close timeout" in caplog.text


def test_shutdown_snapshot_is_abandoned_if_the_timeout_expires_while_writing(tmp_path, caplog, monkeypatch):
    member = Replicated(Maker, tmp_path, config=STABLE)
    member.call(Maker.make, "bytes(1000)")
    sizes, fsync = [], os.fsync

    def sync_until_time_is_up(descriptor):
        sizes.extend(path.stat().st_size for path in closing_files(tmp_path))
        member.engine._lifecycle._is_forced = bool(sizes)
        fsync(descriptor)

    monkeypatch.setattr(pieces_file, "BLOCK_BYTES", 100)
    monkeypatch.setattr(os, "fsync", sync_until_time_is_up)
    member.close(timeout=HANG_S)
    assert len(sizes) == 1
    assert not closing_files(tmp_path)
    assert "would exceed the close timeout" in caplog.text


@pytest.mark.parametrize("graceful", [False, True])
def test_close_stops_pickling_a_large_class_attribute_at_the_timeout(tmp_path, monkeypatch, graceful):
    pickled = []

    class Entry:
        def __reduce__(self):
            pickled.append(self)
            if closing:
                member.engine._lifecycle._is_forced = True  # simulate the timeout expiring
            return bytes, (bytes(100_000),)

    closing = False
    monkeypatch.setattr(Maker, "TABLE", [Entry() for _ in range(100)], raising=False)
    member = Replicated(Maker, tmp_path, config=STABLE)
    member.call(Maker.add, "hat")
    pickled.clear()
    closing = True
    member.close(graceful=graceful, timeout=HANG_S)
    assert 0 < len(pickled) < 20


class Added:
    pass


class WithAdded(Doubling):
    def __init__(self):
        super().__init__()
        self.added = Added()


def test_reverted_deployment_falls_back_to_an_earlier_shutdown_snapshot(tmp_path, caplog, monkeypatch):
    add_one(Doubling, tmp_path)
    add_one(Maker, tmp_path)
    for _ in range(4):
        with Replicated(WithAdded, tmp_path, config=STABLE) as member:
            member.call(Maker.keep, "later")
    assert len(closing_files(tmp_path)) == 4, "one for each code, and the one that the last start has loaded"
    monkeypatch.delattr(sys.modules[__name__], "Added")
    with Replicated(Maker, tmp_path, config=STABLE) as member:
        assert member.read(left) == {"hat": 5, "kept": "later"}
    assert "cannot be loaded (AttributeError" in caplog.text


@pytest.mark.parametrize("fault", ["damaged", "of another term"])
def test_corrupt_or_mismatched_shutdown_snapshot_is_ignored(tmp_path, caplog, fault):
    add_one(Maker, tmp_path)
    (path,) = closing_files(tmp_path)
    if fault == "damaged":
        path.write_bytes(path.read_bytes()[:-1])
    else:
        path.rename(path.with_name(path.name.replace(f"-{1:016x}-", f"-{9:016x}-")))
    assert add_one(Doubling, tmp_path) == 6
    assert ("is damaged" in caplog.text) == (fault == "damaged")


def test_recovery_keeps_the_shutdown_snapshot(tmp_path):
    add_one(Maker, tmp_path)
    members = free_addresses([1])
    cluster = recover(tmp_path, 1, members[1]).cluster_id
    with Replicated(Doubling, tmp_path, cluster=cluster, members=members, config=STABLE) as member:
        assert member.read(left) == {"hat": 3}


@pytest.mark.parametrize("has_lost_its_disk", [False, True])
def test_lagging_member_does_not_replay_old_calls_with_new_code(has_lost_its_disk):
    with LocalCluster(3, machine=Maker, config=SHORT_PROMISES) as cluster:
        cluster.replicas[3].read(left)
        cluster.stop(3)
        cluster.replicas[2].call(Maker.add, "hat")
        cluster.stop_all()
        cluster.machine = Doubling
        cluster.start(1), cluster.start(2)
        cluster.elect(1)
        cluster.replicas[1].call(Maker.add, "hat")
        if has_lost_its_disk:
            shutil.rmtree(cluster.directory / "3")
        cluster.start(3)
        assert [member.read(left) for member in cluster.replicas.values()] == [{"hat": 5}] * 3
