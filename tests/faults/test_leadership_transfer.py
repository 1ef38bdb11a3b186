"""Leadership transfer under load, before, during and after a partition of the target.

After sending TimeoutNow, the leader must serve no lease reads until it is re-elected, however late the message
arrives (H03).

A scenario is retried if a stall causes an unplanned election. Safety violations are never retried.
"""

import contextlib
import random
import select
import time
from pathlib import Path
from typing import Any
lazy from collections.abc import Callable, Iterator

import pytest
from tests.faults.checks import check_cluster
from tests.faults.clients import Book, Load
from tests.faults.probe import LeaseProbe
from tests.faults.timing import SLOW_FAILOVER
from tests.harness.member_connection import Connection
from tests.harness.process_cluster import ProcessCluster
from tests.harness.speed import took_less
from tests.harness.waiting import wait_until

TIMEOUT_S = SLOW_FAILOVER.election_timeout_s


class UnexpectedCourseError(AssertionError):
    """The scenario did not go as planned, possibly because of a stall, and should be retried."""


def expect(condition: object, otherwise: object) -> None:
    if not condition:
        raise UnexpectedCourseError(otherwise)


def repeat_until_as_expected(experiment: Callable[..., None], *arguments: Any) -> None:
    wait_until(lambda: experiment(*arguments) is None, experiment.__name__, ignoring=UnexpectedCourseError)


@contextlib.contextmanager
def transfer(cluster: ProcessCluster, leader: int, target: int) -> Iterator[Connection]:
    """Request a leadership transfer, and yield the connection that will receive the result."""
    with cluster.connect(leader) as connection:
        connection.send(op="transfer", target=target, timeout=2 * TIMEOUT_S)
        yield connection


@contextlib.contextmanager
def cut(cluster: ProcessCluster, *pairs: tuple[int, int]) -> Iterator[None]:
    assert cluster.network is not None
    cluster.network.cut(*pairs)
    try:
        yield
    finally:
        cluster.network.heal()


def hand_over(cluster: ProcessCluster, load: Load) -> None:
    """Without faults, the target becomes leader in the next term."""
    leader = cluster.leader_id()
    target = cluster.others(leader)[0]
    cluster.catch_up(target)
    term = cluster.state(leader).term
    with transfer(cluster, leader, target) as asked:
        answer = asked.receive()
    expect((answer["status"], answer.get("out")) == ("ok", target), answer)
    cluster.leader_id(above_term=term)
    expect((leaders := cluster.leaders()) == {target: term + 1}, leaders)
    load.wait_for_writes(50)


def target_cut_off(cluster: ProcessCluster, load: Load, book: Book) -> None:
    """If the target stays unreachable, the leader aborts the transfer and remains leader."""
    leader = cluster.leader_id()
    target, other = cluster.others(leader)
    with cut(cluster, (leader, target), (target, leader), (other, target), (target, other)):
        load.wait_for_writes(50)
        began, refused = time.monotonic(), 0

        def is_written() -> bool:
            nonlocal refused
            answer = book.run(writer, "writer", "incr", "written", 1)
            expect(answer["status"] == "ok" or answer["code"] == "proposal_refused", answer)
            refused += answer["status"] != "ok"
            return answer["status"] == "ok"

        with cluster.connect(leader) as writer, transfer(cluster, leader, target) as asked:
            time.sleep(0.03)  # let the transfer start
            wait_until(is_written, "the leader takes writes again")
            took_s = time.monotonic() - began
            answer = asked.receive()
        assert answer.get("out") != target, f"leadership was handed to a member that is cut off: {answer}"
        expect(answer["status"] != "ok", answer)
        load.wait_for_writes(50)
        expect(cluster.leader_id() == leader, "the leader has changed")
    print(f"target cut off: answered {answer['code']}; {refused} writes were refused within {took_s:.2f} s, then taken")
    # During a transfer, writes are either delayed or rejected.
    expect(refused or took_s > TIMEOUT_S / 2, "there was no hand-over to be in the way")
    took_less(took_s, 2 * TIMEOUT_S)  # a transfer is aborted after one election timeout


def order_lost(cluster: ProcessCluster, load: Load, book: Book) -> None:
    """TimeoutNow reaches the target only after the transfer has been aborted.

    The target is up to date and recently active, so the leader sends the message. It arrives when the link heals.
    """
    leader = cluster.leader_id()
    target = cluster.others(leader)[0]
    with contextlib.ExitStack() as stack:
        probe = stack.enter_context(LeaseProbe(book, cluster.port(leader), "k0"))
        stack.callback(load.go_on)
        load.hush()  # a pending write would delay TimeoutNow
        cluster.converge()
        wait_until(lambda: probe.served_since() or not cluster.leaders([leader]), "the leader reads from its lease")
        before = cluster.status(leader)
        term = before["term"]
        with cut(cluster, (leader, target)), transfer(cluster, leader, target) as asked:

            def has_given_up_its_lease() -> bool:
                is_answered = select.select([asked.socket], [], [], 0)[0]
                if cluster.status(leader)["counters"]["lapses_withdrawn"] > before["counters"]["lapses_withdrawn"]:
                    return True
                expect(not is_answered, "the leader kept its lease")
                return False

            wait_until(has_given_up_its_lease, "the order has left")
            left_ns = time.monotonic_ns()
            is_still_leading = cluster.leaders([leader]) == {leader: term}  # losing leadership also withdraws the lease
            load.go_on()
            cluster.leader_id(above_term=term)
            elected_ns = time.monotonic_ns()
            mute = probe.between(left_ns, elected_ns)
            assert not any(one.term == term for one in mute), "a lease was relied on that had been given up"
            expect(is_still_leading, "the leader kept its lease until its term ended")
            expect(any(not one.served for one in mute), "no read was tried meanwhile")
            expect((leaders := cluster.leaders()) == {leader: term + 1}, leaders)
            expect((answer := asked.receive())["status"] != "ok", answer)
            load.wait_for_writes(50)
            wait_until(lambda: probe.served_since(elected_ns) or not cluster.leaders([leader]), "it has a lease again")
        cluster.catch_up(target)  # the stale TimeoutNow arrives before these entries
        load.wait_for_writes(50)
        expect(cluster.leaders() == {leader: term + 1}, "an order that was out of date has deposed the leader")
    print(
        f"order lost: answered {answer['code']}, elected again {(elected_ns - left_ns) / 1e9:.2f} s after the "
        f"order, {len(mute)} reads meanwhile"
    )


def race(cluster: ProcessCluster, load: Load, source: random.Random) -> None:
    """Isolate the target for a random time just as it takes over."""
    leader = cluster.leader_id()
    target, other = cluster.others(leader)
    cluster.catch_up(target)
    with transfer(cluster, leader, target) as asked:
        time.sleep(source.uniform(0, 0.01))
        with cut(cluster, (leader, target), (target, leader), (other, target), (target, other)):
            time.sleep(source.uniform(0.0, 2 * TIMEOUT_S))
        answer = asked.receive()
    cluster.leader_id()
    load.wait_for_writes(50)
    print(f"race: {answer.get('code') or answer['out']}")


@pytest.mark.long
@pytest.mark.speed
def test_leadership_transfer_is_safe_when_the_target_is_partitioned(
    tmp_path: Path, book: Book, seed: int, long: bool, network: str
) -> None:
    """A failed transfer must not leave the leader stuck, and a stale TimeoutNow must not depose it."""
    source = random.Random(seed)
    with ProcessCluster(tmp_path, network=network, config=SLOW_FAILOVER) as cluster:
        with Load(cluster, book, clients=5, seed=seed, answer_s=1.0) as load:
            load.wait_for_writes(50)
            for _ in range(8 if long else 1):
                repeat_until_as_expected(hand_over, cluster, load)
                repeat_until_as_expected(target_cut_off, cluster, load, book)
                repeat_until_as_expected(order_lost, cluster, load, book)
                for _ in range(4 if long else 1):
                    race(cluster, load, source)
                repeat_until_as_expected(hand_over, cluster, load)
        print(f"{len(load.acknowledged())} acknowledged writes, refusals {load.codes()}")
        check_cluster(cluster, book)
