"""A group elects a leader even if a command that raised keeps its members from applying a change of members."""

import dataclasses
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_port
from tests.harness.timing import FAILOVER, STABLE
from tests.harness.waiting import HANG_S, wait_until

from tenure._host.python.host_core import STEP_DOWN
from tenure.engine import Change, MemberChange
from tenure.engine._directory.machine_file import PASSED_FILE
from tenure.replicated import command

from .stock import Stock, left

PATIENT = dataclasses.replace(STABLE, apply_limit_s=HANG_S)
GATES = {name: threading.Event() for name in ("first", "last")}


class Gated(Stock):
    @command
    def step(self, name):
        if name == "fail":
            raise KeyError(name)
        if name in GATES:
            GATES[name].wait(HANG_S)


@pytest.fixture
def log():
    """Start a call in a thread, and return its future once the leader has logged it. The gates begin closed."""

    def start(leader, function, *arguments):
        before = leader.status().last_index
        future = pool.submit(function, *arguments)
        wait_until(lambda: leader.status().last_index > before)
        return future

    for gate in GATES.values():
        gate.clear()
    with ThreadPoolExecutor(5) as pool:
        yield start


def warm_up(cluster):
    for replica in cluster.replicas.values():
        replica.read(left)  # waits for its announcement, so that only `log` adds entries
    cluster.replicas[1].call(Gated.step, "pass")  # a first call reads the state, which a closed gate would prevent


def hold_up(cluster, log, changes):
    """Have the leader announce a change as committed, but not the skip entry that the followers need before it."""
    leader, call, followers = cluster.engines[1], cluster.replicas[1].call, cluster.following_engines()
    log(leader, call, Gated.step, "first")
    log(leader, call, Gated.step, "fail")
    log(leader, leader.change_members, changes)
    change_index = leader.status().last_index
    log(leader, call, Gated.step, "fail")
    log(leader, call, Gated.step, "last")
    GATES["first"].set()
    wait_until(lambda: all(follower.status().commit_index >= change_index for follower in followers))


@pytest.mark.parametrize(
    ("size", "change", "ids"),
    [(3, Change.DEMOTE, [1]), (3, Change.DEMOTE, [1, 2]), (2, Change.DEMOTE, [1]), (2, Change.REMOVE, [1])],
)
def test_follower_takes_over_if_a_change_lies_between_a_command_and_its_skip_entry(log, size, change, ids):
    """Demoting two members takes a second change. In a group of two, only the new configuration allows a win."""
    with LocalCluster(size, machine=Gated, config=PATIENT) as cluster:
        warm_up(cluster)
        try:
            hold_up(cluster, log, [MemberChange(change, id) for id in ids])
            cluster.kill(1)
            wait_until(lambda: cluster.engines[size].leader in (2, 3))
        finally:
            GATES["last"].set()
        assert cluster.replicas[size].call(Gated.add, "scarf", 1) == 1


def test_former_leader_is_reelected_with_a_change_that_no_leader_has_applied(log):
    """Only it has the skip entry, so only it can win. Applying the change early would keep it from campaigning."""
    with LocalCluster(2, machine=Gated, config=dataclasses.replace(PATIENT, promise_s=0.3)) as cluster:
        leader, call = cluster.engines[1], cluster.replicas[1].call
        warm_up(cluster)
        log(leader, call, Gated.step, "first")
        log(leader, call, Gated.step, "fail")
        log(leader, leader.change_members, [MemberChange(Change.DEMOTE, 1)])
        change_index = leader.status().last_index
        wait_until(lambda: leader.status().commit_index == change_index)
        cluster.kill(2)
        GATES["first"].set()
        wait_until(lambda: leader.status().last_index > change_index)
        leader._core.call(STEP_DOWN, None, 0, -1)
        cluster.start(2)
        wait_until(lambda: cluster.campaign(1) or leader.applied_index >= change_index)
        assert cluster.replicas[2].call(Gated.add, "scarf", 1) == 1


@pytest.mark.parametrize("is_applied_index_saved", [True, False])
def test_member_restarts_with_a_skip_entry_between_two_changes(log, is_applied_index_saved):
    """Its stored commit index does not cover the skip entry, without which it cannot apply the first change."""
    with LocalCluster(1, machine=Gated, config=FAILOVER) as cluster:
        leader, call = cluster.engines[1], cluster.replicas[1].call
        warm_up(cluster)
        log(leader, call, Gated.step, "first")
        log(leader, call, Gated.step, "fail")
        adding = log(leader, leader.add_learner, 2, f"127.0.0.1:{free_port()}")
        GATES["first"].set()
        adding.result()
        leader.remove(2)
        cluster.kill(1)
        if not is_applied_index_saved:  # as after a crash: only the second change shows that the first was applied
            (cluster.directory / "1" / PASSED_FILE).unlink()
        cluster.start(1)
        assert cluster.replicas[1].call(Gated.add, "scarf", 1) == 1


class Doubling(Gated):
    @command
    def add(self, article, n=1):
        return super().add(article, 2 * n)

    @command
    def step(self, name):
        """Never raises, since the second command that failed may not have its skip entry yet."""


def test_leader_with_an_early_change_sends_a_snapshot_instead_of_calls_that_other_code_has_run(log):
    """The leader needs the lagging member to commit the skip entry, so the snapshot cannot wait for the machine."""
    with LocalCluster(3, machine=Gated, config=dataclasses.replace(PATIENT, promise_s=0.3)) as cluster:
        warm_up(cluster)
        cluster.stop(3)
        cluster.replicas[1].call(Gated.add, "scarf", 1)
        before = cluster.engines[1].status().last_index
        try:
            hold_up(cluster, log, [MemberChange(Change.ADD_LEARNER, 4, f"127.0.0.1:{free_port()}")])
            # Member 2 stores its commit index with the next entry, which follows five calls and a skip entry.
            wait_until(lambda: cluster.engines[1].status().commit_index >= before + 7)
            cluster.kill(1)
        finally:
            GATES["last"].set()
        cluster.stop(2)
        cluster.machine = Doubling
        cluster.start(2)
        cluster.start(3)
        cluster.elect(2)
        assert [cluster.replicas[id].read(left)["scarf"] for id in (2, 3)] == [1, 1]
