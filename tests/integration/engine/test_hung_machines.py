"""A hung `apply` call is reported, and leadership moves to another member."""

import json
import threading
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest
from tests.harness.network import Network
from tests.harness.timing import FAILOVER, NO_ELECTIONS
from tests.harness.waiting import HANG_S, wait_until

import tenure.admin
from tenure.coordinator import Coordinator
from tenure.engine import State
from tenure.engine.protocol import healthy
from tenure.errors import CommandFailed, ProposalRefused

from .ledger import GatedLedger
from .situations import ONLY_HAND_OVERS

LIMIT_S = 0.5
WATCHFUL = replace(NO_ELECTIONS, apply_limit_s=LIMIT_S)


class Blocking(GatedLedger):
    """`wait` blocks while the gate is closed."""

    def on_wait(self):
        self.waiting.set()
        assert self.gate.wait(2 * HANG_S)
        return self.on_add("waits", 1)


@pytest.fixture
def pool():
    with ThreadPoolExecutor(4) as threads:
        yield threads


@pytest.fixture
def group(pool, clusters):
    """Create a cluster led by member 1, with the given members' gates closed."""

    def make(size, blocked, config=WATCHFUL):
        cluster = clusters(size, machine=Blocking, config=config)
        for id in blocked:
            cluster.machines[id].gate.clear()
        return cluster

    return make


def counter(engine, name):
    return engine.status().counters[name]


def get(endpoint, path):
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{endpoint.port}{path}", timeout=HANG_S) as reply:
            return reply.status, reply.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


@pytest.mark.parametrize("reads", ["lease", "everywhere"])
def test_hung_leader_is_reported_and_transfers_leadership(group, pool, caplog, reads):
    cluster = group(3, [1], replace(WATCHFUL, reads=reads))
    hung, other = cluster.engines[1], cluster.engines[2]
    other.lease_read()
    stuck = pool.submit(hung.propose, b"wait")
    wait_until(lambda: other.leader in (2, 3), "another member leads")
    assert other.propose(b"add waits 10").value == b"11"
    wait_until(lambda: "has been busy with the command at index" in caplog.text)
    with tenure.admin.serve(Coordinator(hung, close_engine=False)) as endpoint:
        status, text = get(endpoint, "/health")
        assert (status, [one["code"] for one in json.loads(text)["notices"]]) == (503, ["hung_apply"])
        metrics = get(endpoint, "/metrics")[1]
        cluster.machines[1].gate.set()
        result = stuck.result(HANG_S)
        assert result.value == b"1"
        assert f"\ntenure_hung_index {result.index}\n" in metrics
        assert "\ntenure_hung_applies_total 1\n" in metrics
        wait_until(lambda: get(endpoint, "/health")[0] == 200)
    wait_until(lambda: "has returned" in caplog.text)


def test_single_member_reports_a_hung_apply_and_lets_it_finish(group, pool):
    cluster = group(1, [1])
    engine = cluster.engines[1]
    term = engine.status().term
    stuck = pool.submit(engine.propose, b"wait")
    wait_until(lambda: not healthy(engine))
    cluster.machines[1].gate.set()
    assert stuck.result(HANG_S).value == b"1"
    assert (engine.state, engine.status().term) == (State.LEADER, term)


def test_command_that_hangs_everywhere_does_not_cause_endless_transfers(group, pool):
    cluster = group(3, [1, 2, 3])
    engines = cluster.engines.values()
    term = cluster.engines[1].status().term
    stuck = pool.submit(cluster.engines[1].propose, b"wait")
    wait_until(lambda: all(counter(one, "hung_index") and counter(one, "hung_peers") == 2 for one in engines))
    last = wait_until(lambda: next((one for one in engines if one.state is State.LEADER), None))
    time.sleep(2 * LIMIT_S)
    assert (last.state, last.status().term) == (State.LEADER, term + 2)
    for machine in cluster.machines.values():
        machine.gate.set()
    assert stuck.result(HANG_S).value == b"1"


@pytest.mark.parametrize("blocked", [2, 3])
def test_leadership_transfer_avoids_a_hung_member(group, blocked):
    cluster = group(3, [blocked], replace(ONLY_HAND_OVERS, apply_limit_s=LIMIT_S))
    leader = cluster.engines[1]
    leader.propose(b"wait")
    wait_until(lambda: counter(leader, "hung_peers") == 1)
    with pytest.raises(ProposalRefused, match="state machine is not responding"):
        leader.transfer_leadership(blocked)
    assert leader.transfer_leadership() == 5 - blocked
    cluster.machines[blocked].gate.set()
    successor = cluster.leading_engine()
    assert wait_until(lambda: successor.transfer_leadership(blocked), ignoring=ProposalRefused) == blocked


def test_hung_former_leader_is_not_reelected(group, pool):
    cluster = group(3, [1], replace(WATCHFUL, promise_s=0.3))
    hung = cluster.engines[1]
    pool.submit(hung.propose, b"wait")
    leader = wait_until(lambda: next((id for id in (2, 3) if hung.leader == id), None))
    time.sleep(2 * WATCHFUL.tick_s)
    hung.configuration()  # ensure that its loop has ticked
    cluster.kill(leader)
    for _ in range(10):  # outlast its promise not to vote
        cluster.campaign(1)
        time.sleep(0.06)
        assert hung.state is State.FOLLOWER


@pytest.mark.parametrize("is_behind", [False, True])
def test_last_healthy_member_eventually_becomes_leader(pool, clusters, is_behind):
    """The hung member must vote, and must lead first if it has the longer log."""
    with Network() as network:
        cluster = clusters(3, machine=Blocking, config=replace(FAILOVER, apply_limit_s=LIMIT_S), network=network)
        hung = cluster.leading_engine()
        cluster.machines[hung.member_id].gate.clear()
        pool.submit(hung.propose, b"wait", repeatable=True)
        wait_until(lambda: counter(hung, "hung_index"))
        others = [id for id in cluster.engines if id != hung.member_id]
        leader = cluster.leader_id(among=others)
        (last,) = set(others) - {leader}
        if is_behind:
            network.cut((leader, last))
            pool.submit(cluster.engines[leader].propose, b"add a 1", repeatable=True)
            behind = cluster.engines[last]  # may already be the leader after a stall
            wait_until(lambda: behind.status().last_index < hung.status().last_index or behind.state is State.LEADER)
        cluster.kill(leader)
        network.drop((leader, last))
        assert cluster.leader_id(among=[last]) == last
        assert not healthy(hung)


def test_slow_readers_snapshots_and_restores_do_not_count_as_hung(pool, clusters):
    class Slow(Blocking):
        def snapshot(self):
            self.waiting.set()
            assert self.gate.wait(HANG_S)
            return super().snapshot()

    cluster = clusters(1, machine=Slow, config=replace(WATCHFUL, apply_limit_s=0.1))
    shop, machine = Coordinator(cluster.engines[1]), cluster.machines[1]
    shop.dispatch(b"add a 1")

    def stay(_):
        machine.waiting.set()
        machine.gate.wait(HANG_S)

    def roll_back():
        with pytest.raises(CommandFailed):
            shop.dispatch(b"break a")

    for work in (lambda: shop.read(stay), shop.engine.take_snapshot, roll_back):
        machine.waiting = threading.Event()
        machine.gate.clear()
        blocked = pool.submit(work)
        assert machine.waiting.wait(HANG_S)
        waiting = pool.submit(shop.dispatch, b"add a 1")
        time.sleep(0.3)
        wait_until(lambda: healthy(shop.engine), "nothing hangs")
        machine.gate.set()
        blocked.result(HANG_S)
        waiting.result(HANG_S)
