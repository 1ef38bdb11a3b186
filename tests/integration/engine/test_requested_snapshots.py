"""On-demand snapshots: `take_snapshot`, and rewriting a damaged file for a backup."""

import math
import threading
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import replace

import pytest
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until

from tenure._store.machine import KeyValueMachine
from tenure.coordinator import Coordinator
from tenure.engine._machines import snapshots
from tenure.errors import InvalidArgument, Timeout
from tenure.replicated import command

from .ledger import GatedLedger, Ledger

SHORT_S = 0.05
ENDLESS = replace(STABLE, call_timeout_s=3600.0)  # a call that ignores its own timeout hangs

pytestmark = pytest.mark.timeout(2 * HANG_S)


class SlowLedger(GatedLedger):
    def snapshot(self):
        self.gate.wait(4 * HANG_S)
        return super().snapshot()


class Unloadable:
    """Can be pickled, but not loaded."""

    def __reduce__(self):
        return fail_to_load, ()


def fail_to_load():
    loading.set()
    assert may_fail.wait(HANG_S)
    raise ValueError("unloadable")


loading, may_fail = threading.Event(), threading.Event()


class Box:
    def __init__(self):
        self.content = None

    @command
    def fill(self, is_loadable):
        self.content = 1 if is_loadable else Unloadable()


@pytest.fixture
def box(clusters, monkeypatch):
    """A replicated object whose snapshots fail, and are retried only on request."""
    monkeypatch.setattr(snapshots, "FIRST_RETRY_S", 3600.0)
    loading.clear()
    may_fail.set()
    member = clusters(1, machine=Box).replicas[1]
    member.call(Box.fill, is_loadable=False)
    return member


@pytest.mark.parametrize("group", [0, 1])
def test_take_snapshot_returns_the_index_of_a_durable_snapshot(clusters, group):
    member = clusters(1, machine=KeyValueMachine, groups=2).engines[1].groups[group]
    for timeout in (None, math.inf):
        Coordinator(member).kv.increment("n")
        written = member.applied_index
        assert written <= member.take_snapshot(timeout=timeout) == member.status().counters["snapshot_index"]


def test_error_mentions_snapshot_every_setting_only_when_relevant(one, clusters):
    switched_off = clusters(1, machine=KeyValueMachine, config=replace(STABLE, snapshot_every=0))
    for cluster in (one, switched_off):
        with pytest.raises(InvalidArgument) as refusal:
            cluster.engines[1].take_snapshot()
        assert ("snapshot_every" in str(refusal.value)) == (cluster is switched_off)


def test_a_snapshot_continues_after_the_callers_timeout(clusters):
    engine = clusters(1, machine=SlowLedger, config=ENDLESS).engines[1]
    written = engine.propose(b"add a 1").index
    engine.state_machine.gate.clear()
    with pytest.raises(Timeout):
        engine.take_snapshot(timeout=SHORT_S)
    engine.state_machine.gate.set()
    assert engine.take_snapshot() == written


def test_timeout_error_includes_the_snapshot_failure(clusters):
    engine = clusters(1, machine=Ledger, config=ENDLESS).engines[1]
    engine.propose(b"add a 1")
    engine.state_machine.snapshot = lambda: 1 / 0

    def names_the_failure():
        with pytest.raises(Timeout) as timeout:
            engine.take_snapshot(timeout=SHORT_S)
        return "ZeroDivisionError" in str(timeout.value)

    wait_until(names_the_failure)


def test_snapshot_of_an_unloadable_state_fails_until_the_state_is_fixed(box):
    with pytest.raises(InvalidArgument, match="unloadable"):
        box.engine.take_snapshot()
    box.call(Box.fill, is_loadable=True)
    assert box.engine.take_snapshot() == box.engine.applied_index


def test_earlier_snapshot_failure_does_not_fail_a_later_request(box):
    may_fail.clear()
    with ThreadPoolExecutor(2) as pool:
        pool.submit(box.engine.take_snapshot)
        assert loading.wait(HANG_S)
        box.call(Box.fill, is_loadable=True)
        later = pool.submit(box.engine.take_snapshot)
        assert not wait([later], SHORT_S).done
        may_fail.set()
        assert later.result(HANG_S) == box.engine.applied_index


def test_missing_snapshot_file_is_rewritten_at_the_same_index(clusters):
    cluster = clusters(1, machine=SlowLedger, config=ENDLESS)
    engine = cluster.engines[1]
    engine.propose(b"add a 1")
    index = engine.take_snapshot()
    (file,) = cluster.directory.glob("1/snap-*")
    file.unlink()
    engine._replace_snapshot(index, timeout=math.inf)
    assert file.exists()
    engine.state_machine.gate.clear()
    with pytest.raises(Timeout):
        engine._replace_snapshot(index, timeout=SHORT_S)
