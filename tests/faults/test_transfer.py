"""Leadership is handed over under load, before, during and after a partition of its target.

The leader must give up its lease (H03). Once it has told the target to campaign, it serves no read
from its lease until it has been elected again, however late the target hears of it.

A stall may cause an election in the middle of an experiment, which is then repeated. A failed check of safety is final.
"""

from __future__ import annotations

import contextlib
import random
import select
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from tests.faults.checks import check_cluster
from tests.faults.clients import Book, Load
from tests.faults.probe import LeaseProbe
from tests.faults.timing import SLOW_FAILOVER
from tests.harness.member_connection import Connection
from tests.harness.process_cluster import ProcessCluster
from tests.harness.speed import took_less
from tests.harness.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

TIMEOUT_S = SLOW_FAILOVER.election_timeout_s


class UnexpectedCourseError(AssertionError):
    """An experiment took a course that a stall can explain, unless it does so every time."""


def expect(condition: object, otherwise: object) -> None:
    if not condition:
        raise UnexpectedCourseError(otherwise)


def repeat_until_as_expected(experiment: Callable[..., None], *arguments: Any) -> None:
    wait_until(lambda: experiment(*arguments) is None, experiment.__name__, ignoring=UnexpectedCourseError)


@contextlib.contextmanager
def transfer(cluster: ProcessCluster, leader: int, target: int) -> Iterator[Connection]:
    """Ask for a hand-over. The connection receives the answer."""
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
    """Nothing is in the way: the target leads, in the next term."""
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
    """The target is cut off for long. The leader gives up the transfer and keeps leading."""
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
            time.sleep(0.03)  # the hand-over begins
            wait_until(is_written, "the leader takes writes again")
            took_s = time.monotonic() - began
            answer = asked.receive()
        assert answer.get("out") != target, f"leadership was handed to a member that is cut off: {answer}"
        expect(answer["status"] != "ok", answer)
        load.wait_for_writes(50)
        expect(cluster.leader_id() == leader, "the leader has changed")
    print(f"target cut off: answered {answer['code']}; {refused} writes were refused within {took_s:.2f} s, then taken")
    # a write waits for the end of a hand-over, or is refused because of it
    expect(refused or took_s > TIMEOUT_S / 2, "there was no hand-over to be in the way")
    took_less(took_s, 2 * TIMEOUT_S)  # a hand-over that comes to nothing has one election timeout


def order_lost(cluster: ProcessCluster, load: Load, book: Book) -> None:
    """The order to stand for election is under way to a target that does not hear it before it is too late.

    The target is up to date and was heard a moment ago, so the order leaves. It is delivered when the cut is healed.
    """
    leader = cluster.leader_id()
    target = cluster.others(leader)[0]
    with contextlib.ExitStack() as stack:
        probe = stack.enter_context(LeaseProbe(book, cluster.port(leader), "k0"))
        stack.callback(load.go_on)
        load.hush()  # a write before the request would delay the order to campaign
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
            is_still_leading = cluster.leaders([leader]) == {leader: term}  # the end of a term withdraws a lease too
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
        cluster.catch_up(target)  # the order, from an earlier term, has arrived before these entries
        load.wait_for_writes(50)
        expect(cluster.leaders() == {leader: term + 1}, "an order that was out of date has deposed the leader")
    print(
        f"order lost: answered {answer['code']}, elected again {(elected_ns - left_ns) / 1e9:.2f} s after the "
        f"order, {len(mute)} reads meanwhile"
    )


def race(cluster: ProcessCluster, load: Load, source: random.Random) -> None:
    """The target is cut off, for a moment or for longer, just when it takes over."""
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


@pytest.mark.speed
def test_transfers_around_a_partition_of_the_target(
    tmp_path: Path, book: Book, seed: int, long: bool, network: str
) -> None:
    """Fails when a leader reads from its lease after the order has left, neither follows nor leads after a failed
    hand-over, or is deposed by an order of a term that has passed.
    """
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
