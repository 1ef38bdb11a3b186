"""Clusters that mix this build with an older one, including rolling upgrades and downgrades under load.

Compiling the older build takes minutes, so these tests need TENURE_FAULTS_LONG or TENURE_FAULTS_PREVIOUS
(`make mixed`). `test_recorded_formats.py` checks the older formats on every run.
"""

import contextlib
import json
import os
import subprocess
import sys
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from tests.faults.checks import check_cluster
from tests.faults.clients import Book, Load
from tests.faults.mixed_marks import needs_previous_release
from tests.faults.previous import previous_commit, previous_packages
from tests.faults.probe import LeaseProbe
from tests.harness.member_connection import Connection
from tests.harness.message_tap import MessageTap
from tests.harness.process_cluster import ProcessCluster
from tests.harness.timing import FAILOVER, NO_ELECTIONS, STABLE
from tests.harness.tree import ROOT
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Wire, encode
from tests.integration.sharing.workers import Worker, keepers
from tests.soak.links.campaign import FaultyLinks
from tests.soak.resets.campaign import BrokenConnections

pytestmark = needs_previous_release

CONFIG = replace(
    FAILOVER,
    reads="everywhere",  # for builds that support read grants
    snapshot_every=200,
    upgrade_trial_s=3600.0,  # keeps downgrades possible
)
HERE = ROOT / "src"


@pytest.fixture(scope="module")
def former() -> Path:
    """The older build's import path."""
    commit = previous_commit()
    print(f"the other build is of {commit}")
    return previous_packages(commit)


def has_shared_stores(packages: Path) -> bool:
    return any((packages / "tenure" / folder).exists() for folder in ("_shared", "coordinator/sharing"))


def has_grants(package: Path) -> bool:
    return (package.parents[1] / "cython/tenure/_raft/granting.pyx").exists()


def has_short_removals(packages: Path) -> bool:
    """Whether the build supports the log effect that deletes several fields (added in 39ca597c)."""
    declarations = (packages.parent / "cython/tenure/_store").rglob("*.pxd")
    names = ("EFFECT_REMOVE_MORE", "EFFECT_LOSE_MORE")  # the second is its name up to fb6e8398
    return any(name in file.read_text() for file in declarations for name in names)


def counts_askers(packages: Path) -> bool:
    """Whether follower reads can skip the heartbeat round (rule 24, added after ad8c931b)."""
    return "ASKER_COUNTS" in (packages.parent / "cython/tenure/_raft/reads.pyx").read_text()


def answers_with_time(packages: Path) -> bool:
    """Whether ReadIndex responses include the group's time (added in 39ca597c)."""
    return "MSG_READ_INDEX_RESP" in (packages.parent / "cython/tenure/_raft/outbox.pyx").read_text()


def exercise(cluster: ProcessCluster, book: Book, load: Load) -> None:
    """Make each member leader in turn, and check that it serves lease reads."""
    for id in cluster.members:
        cluster.catch_up(id)
        cluster.lead_with(id)
        load.wait_for_writes(50)
        with LeaseProbe(book, cluster.port(id), "k0") as probe:
            wait_until(
                lambda id=id, p=probe: cluster.lead_with(id) or p.served_since() > 20, f"{id} reads by its lease"
            )
        check_grants(cluster, book, id)


def check_grants(cluster: ProcessCluster, book: Book, leader: int) -> None:
    """Check that a follower gets a read grant exactly when both builds support grants."""
    knows = {id: has_grants(Path(cluster.status(id)["build"])) for id in cluster.members}
    for id in set(cluster.members) - {leader}:
        with cluster.connect(id) as reader:

            def is_as_expected(id: int = id, reader: Connection = reader) -> bool:
                cluster.lead_with(leader)
                is_answered = book.run(reader, f"reader-{id}", "get", "k0")["status"] == "ok"
                return is_answered and bool(cluster.status(id)["grant_ns"]) == (knows[id] and knows[leader])

            wait_until(is_as_expected, f"member {id} has a grant if it can")


def behind_by_a_snapshot(cluster: ProcessCluster, load: Load, id: int) -> int:
    """Keep the member down until it needs a snapshot, then restart it. Returns how many it installed."""
    cluster.kill(id)
    gone = cluster.status(cluster.leader_id())["last"]

    def compacted() -> bool:
        found = [cluster.status(other) for other in cluster.members if other != id]  # either may lead later
        return all(status is not None and status["first"] > gone + 1 for status in found)

    wait_until(compacted, "no log has the entry that it needs next")
    cluster.start(id)
    cluster.catch_up(id)
    return int(cluster.status(id)["counters"]["snapshots_installed"])


def read_log(packages: Path, directory: Path) -> dict[str, Any]:
    """Return a stopped member's log as read by the build in `packages`."""
    told = subprocess.run(
        [sys.executable, "-P", str(Path(__file__).with_name("read_log.py")), str(directory)],
        env={**os.environ, "PYTHONPATH": str(packages)},
        capture_output=True,
        text=True,
        timeout=HANG_S,
        check=False,
    )
    assert told.returncode == 0, told.stderr
    return json.loads(told.stdout)


def start_over(cluster: ProcessCluster, id: int, packages: Path) -> None:
    """Restart the member with another build, checking that both builds read its log identically."""
    former = cluster.packages[id]
    cluster.stop(id)
    left, found = (read_log(build, cluster.directories[id]) for build in (former, packages))
    assert left["groups"].keys() == found["groups"].keys() != set()
    for group, log in left["groups"].items():
        for what in ("hard_state", "snapshot", "entries"):
            assert found["groups"][group][what] == log[what], f"member {id}: {what} in the log, read by the other build"
    assert found["torn"] == left["torn"]
    cluster.packages[id] = packages
    cluster.start(id)


def change_build(cluster: ProcessCluster, book: Book, load: Load, packages: Path) -> None:
    """Switch the members to another build one at a time, calling `exercise` after each."""
    for id in cluster.members:
        load.wait_for_writes(50)
        start_over(cluster, id, packages)
        exercise(cluster, book, load)


def hands(cluster: ProcessCluster, load: Load, sender: int, receiver: int) -> None:
    """Make `sender` send a snapshot to `receiver`."""
    cluster.lead_with(sender)
    assert behind_by_a_snapshot(cluster, load, receiver) >= 1, "no snapshot was sent"


@pytest.mark.uninstrumented
@pytest.mark.timeout(900)  # the first case includes compile time
@pytest.mark.parametrize("first", ["former", "this"])
def test_rolling_upgrade_and_downgrade_preserve_linearizability(
    tmp_path: Path, book: Book, seed: int, former: Path, first: str
) -> None:
    """Each build must understand the other's frames, messages, votes, promises, log entries and snapshots.

    Clients would not notice a misread vote or promise bound in such a short run, so `start_over` compares the logs.
    """
    before, after = (former, HERE) if first == "former" else (HERE, former)
    with ProcessCluster(tmp_path, packages=before, config=CONFIG) as cluster:
        began = time.monotonic()
        # No short timeouts: older builds report some writes as rejected even though they take effect.
        with Load(cluster, book, clients=4, seed=seed, answer_s=3.0, impatient=0) as load:
            load.wait_for_writes(300)
            exercise(cluster, book, load)
            load.wait_for_writes(50)
            start_over(cluster, 1, after)
            exercise(cluster, book, load)
            hands(cluster, load, 1, 2)  # send a snapshot in each direction
            hands(cluster, load, 2, 1)
            change_build(cluster, book, load, after)
        builds = {id: cluster.status(id)["build"] for id in cluster.members}
        assert set(builds.values()) == {str(after / "tenure")}, builds
        print(
            f"{first} first: {len(load.acknowledged())} acknowledged writes in {time.monotonic() - began:.0f} s, "
            f"refusals {load.codes()}"
        )
        check_cluster(cluster, book)


def repeats_after_lost_answers(packages: Path) -> bool:
    files = (packages.parent / "cython/tenure/_host").rglob("*.pxd")
    return any("member_reconnected" in file.read_text() for file in files)


@pytest.mark.uninstrumented
@pytest.mark.timeout(900)
def test_forwarding_between_builds_survives_connection_resets(tmp_path: Path, seed: int, former: Path) -> None:
    """Each member leads in turn, so each build must understand the other's retries, cancellations and replies."""
    if not repeats_after_lost_answers(former):
        pytest.skip("that build does not repeat a command whose answer was lost with the leader's connection")
    report = BrokenConnections(tmp_path, seed, former={1: former}).run(rounds=2)
    print(report)
    assert not report.wrong, "\n\n".join(report.wrong)


@pytest.mark.uninstrumented
@pytest.mark.timeout(900)
def test_mixed_cluster_survives_broken_silent_or_slow_links(tmp_path: Path, seed: int, former: Path) -> None:
    """The older build must not misread reports of progress or of a silent link."""
    if not any((former.parent / "cython/tenure/_host").rglob("peer_requests.pyx")):
        pytest.skip("that build does not keep the rules of repetition")
    report = FaultyLinks(tmp_path, seed, former={1: former}).run(rounds=1)
    print(report)
    assert not report.wrong, "\n\n".join(report.wrong)


@pytest.mark.uninstrumented
def test_silent_link_cancels_blocking_pop_from_older_follower(tmp_path: Path, former: Path) -> None:
    """The follower keeps sending greetings, so the leader must detect the fault from the missing replies."""
    if (former.parent / "cython/tenure/_net/silence.pyx").exists():
        pytest.skip("that build notices silence, and replaces the connection itself")
    cluster = ProcessCluster(tmp_path, config=NO_ELECTIONS, network="proxy")
    cluster.packages[2] = former
    with cluster, Wire(cluster.redis_ports[1]) as producer, Wire(cluster.redis_ports[2]) as worker:
        cluster.lead_with(1)
        worker.send(encode("BRPOP", "jobs", 0))
        wait_until(lambda: cluster.status(1)["counters"]["waiting"] == 1)
        cluster.network.silence((1, 2))
        wait_until(lambda: cluster.status(1)["counters"]["waiting"] == 0, "the leader cancels the blocked command")
        producer.call("RPUSH", "jobs", "one")
        assert producer.call("LLEN", "jobs") == 1
        cluster.network.drop((1, 2))
        if not repeats_after_lost_answers(former):  # that build retries only if its outgoing connection breaks
            cluster.converge()
            cluster.network.drop((2, 1))
        assert worker.reply() == [b"jobs", b"one"]


@pytest.mark.uninstrumented
def test_new_log_effect_is_not_used_until_all_members_are_upgraded(tmp_path: Path, former: Path) -> None:
    """An upgrade must not stop the remaining old members, and a later downgrade may stop only the downgraded one.

    Only releases up to 01a181e4 lack the effect. A member downgraded to a later release must keep working.
    """
    config = replace(CONFIG, upgrade_trial_s=0.001, snapshot_every=0)  # a snapshot would hide the effects
    with ProcessCluster(tmp_path, packages=former, config=config) as cluster:

        def write(name: str) -> None:
            for key in (f"{name}-{number}" for number in range(20)):
                wait_until(
                    lambda key=key: cluster.ask(cluster.leader_id(), op="fields", key=key, count=8)["status"] == "ok"
                )
            cluster.converge()

        write("before")
        for id in cluster.members:
            start_over(cluster, id, HERE)
            cluster.lead_with(id)
            write(f"upgraded-{id}")
        time.sleep(3)  # members resend their greetings every two seconds
        write("after")
        assert not any(cluster.status(id)["failure"] for id in cluster.members)

        back = max(set(cluster.members) - {cluster.leader_id()})
        cluster.stop(back)
        cluster.packages[back] = former
        cluster.start(back)
        if not has_short_removals(former):
            wait_until(lambda: cluster.status(back)["failure"], "the former build has stopped")
            assert cluster.status(back)["failure"] == "newer_format"
            cluster.kill(back)
            cluster.packages[back] = HERE
            cluster.start(back)
        write("again")


@pytest.mark.timeout(1800)
def test_older_keeper_process_is_replaced_after_its_last_worker_exits(tmp_path: Path, former: Path) -> None:
    if not has_shared_stores(former):
        pytest.skip("that build has no shared stores")
    with contextlib.ExitStack() as stack:

        def worker(packages: Path, arguments: str = "") -> Worker:
            one = stack.enter_context(Worker(tmp_path / "data", ["env", f"PYTHONPATH={packages}"]))
            stack.callback(one.kill)
            assert one.do(f"store = tenure.open(directory, shared=True, {arguments})") is None
            return one

        first, second = worker(former), worker(former)
        first.finish()
        assert second.do("store.increment('n')") == 1
        former_keeper = second.do("store.holder_pid")
        new = worker(HERE, "redis='127.0.0.1:0'")
        assert new.do("store.increment('n'), store.holder_pid") == (2, former_keeper)
        second.finish()
        wait_until(lambda: new.do("store.engine.redis_address"))
        assert new.do("store.increment('n'), store._backend.attachment(None).mapped") == (3, True)
        assert worker(former).do("store.increment('n')") == 4
    wait_until(lambda: not keepers(tmp_path))


def check_reads(cluster: ProcessCluster, leader: int, follower: int) -> None:
    builds = cluster.packages[leader], cluster.packages[follower]
    tap = MessageTap(cluster.network.directions[leader, follower])
    with Wire(cluster.redis_ports[leader]) as writer, Wire(cluster.redis_ports[follower]) as reader:

        def read_takes_round() -> bool:
            value = b"%d" % writer.call("INCR", "count")
            before = tap.round
            assert reader.call("GET", "count") == value
            return tap.round > before

        if all(map(counts_askers, builds)):
            wait_until(lambda: not any(read_takes_round() for _ in range(20)), "reads need no round")
        else:
            assert all(read_takes_round() for _ in range(20))

        writer.call("SET", "lasting", "value", "EX", 3600)
        assert 1800 < reader.call("TTL", "lasting") <= 3600
        for _ in range(5):
            writer.call("SET", "brief", "value", "PX", 20)
            time.sleep(0.03)
            if all(map(answers_with_time, builds)):
                assert reader.call("GET", "brief") is None
            else:  # older releases may see an expiry late if messages are delayed
                wait_until(lambda: reader.call("GET", "brief") is None, "the key has expired")


@pytest.mark.uninstrumented
@pytest.mark.timeout(900)
@pytest.mark.parametrize("leads", ["former", "this"])
def test_followers_of_both_builds_read_writes_and_expiries(tmp_path: Path, former: Path, leads: str) -> None:
    """A follower read skips the heartbeat round only if both builds support that optimization."""
    cluster = ProcessCluster(tmp_path, config=replace(STABLE, upgrade_trial_s=3600.0), network="proxy")
    cluster.packages = {1: former if leads == "former" else HERE, 2: former, 3: HERE}
    with cluster:
        cluster.lead_with(1)
        for follower in (2, 3):
            cluster.catch_up(follower)
            check_reads(cluster, 1, follower)


PICKLED = """
import datetime, pickle
from tenure.coordinator import Change, Decision, LastRun
records = [Change(b"k", b"v", 2, 0), Decision(True, 1, 0.0), LastRun(datetime.datetime(2030, 1, 1), "done", 1, 7, None)]
"""


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("holds", ["former", "this"])
def test_the_builds_share_a_directory_and_read_each_others_pickles(tmp_path: Path, former: Path, holds: str) -> None:
    if not has_shared_stores(former):
        pytest.skip("that build has no shared stores")
    with contextlib.ExitStack() as stack:
        holder, guest = (
            stack.enter_context(Worker(tmp_path / "data", ["env", f"PYTHONPATH={packages}"]))
            for packages in ((former, HERE) if holds == "former" else (HERE, former))
        )
        stack.callback(holder.kill)
        stack.callback(guest.kill)
        assert holder.do(f"{PICKLED}store = tenure.open(directory, shared=True); store.increment('n')") == 1
        pickled = holder.do("pickle.dumps((store, records))")
        assert guest.do(f"{PICKLED}store, found = pickle.loads({pickled!r}); found == records") is True
        assert guest.do("store.increment('n'), store.holder_pid, store.engine.status().term > 0") == (
            2,
            holder.pid,
            True,
        )
        assert guest.do("store.set('short', b'', px=20); time.sleep(0.03); list(store.items())") == [(b"n", b"2")]
        assert guest.do("store.engine.remove(9)").startswith(holder.do("store.engine.remove(9)").partition(":")[0])
        holder.kill()
        assert guest.do("store.increment('n', timeout=60)") == 3
    wait_until(lambda: not keepers(tmp_path))
