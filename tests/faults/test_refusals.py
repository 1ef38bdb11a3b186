"""What clients are told while their leader is lost: a refused write never happens, a connection keeps its order.

The clients are connected to followers, and give up or are refused before an election can end. The hand-written
histories at the end hold one fault each, which the checkers must find.
"""

from __future__ import annotations

import json
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from tests.faults.checks import check_cluster, wrong_with
from tests.faults.clients import Book, Load
from tests.faults.pipelines import Pipelines, check_pipelines, told
from tests.faults.timing import SLOW_FAILOVER
from tests.harness.process_cluster import ProcessCluster
from tests.harness.waiting import HANG_S, wait_until

from tenure.sim.history import Operation
from tenure.sim.linearizability import Verdict, check

if TYPE_CHECKING:
    from tenure.sim.sequential import Asked


def test_a_refused_write_never_happens(tmp_path: Path, book: Book, seed: int, long: bool) -> None:
    """Fails when a follower times out and reports a write as refused although it had sent it to the lost leader."""
    with ProcessCluster(tmp_path, config=SLOW_FAILOVER) as cluster:
        for _ in range(10 if long else 2):
            leader = cluster.leader_id()
            follower = cluster.others(leader)[0]
            with Load(cluster, book, clients=24, seed=seed, impatient=1, targets=(follower,), pause_s=0.0) as load:
                load.wait_for_writes(300)
                cluster.kill(leader)
                cluster.leader_id(among=cluster.others(leader))
                load.wait_for_writes(50)
            print(f"refusals {load.codes()}")
            cluster.start(leader)
        check_cluster(cluster, book)


def test_a_pipeline_keeps_its_order(tmp_path: Path, seed: int, long: bool) -> None:
    """Fails when a read is answered from a state that later commands of its connection have already changed."""
    with (
        ProcessCluster(tmp_path, config=SLOW_FAILOVER) as cluster,
        Pipelines(lambda: list(cluster.redis_ports.values()), clients=16, seed=seed) as clients,
    ):
        for _ in range(20 if long else 2):
            clients.wait_for_answers(250)
            leader = cluster.leader_id()
            cluster.freeze(leader)
            cluster.leader_id(among=cluster.others(leader))
            clients.wait_for_answers(20)
            cluster.resume(leader)
        clients.wait_for_answers(100)
        clients.finish()
    wrong = check_pipelines(clients.history)
    assert wrong is None, wrong


def test_a_refused_command_of_a_redis_client_never_happens(tmp_path: Path, seed: int, long: bool) -> None:
    """Fails when a member that is left alone refuses a command that it had sent to the lost leader, or is silent."""
    history = []
    with ProcessCluster(tmp_path, config=SLOW_FAILOVER) as cluster:
        for number in range(5 if long else 1):
            leader = cluster.leader_id()
            alone, other = cluster.others(leader)
            port = cluster.redis_ports[alone]
            with Pipelines(
                lambda port=port: [port], clients=24, seed=seed * 10 + number, answer_s=(HANG_S, HANG_S)
            ) as clients:
                clients.wait_for_answers(250)
                cluster.kill(leader)
                cluster.kill(other)
                late_ns = time.monotonic_ns() + 1_000_000_000  # the leader's last replies have arrived by then
                wait_until(
                    lambda clients=clients, late_ns=late_ns: min(clients.last_answered_ns.values()) > late_ns,
                    "the member answers every client without a leader",
                )
                # If the leader had a command of every client, only their next commands are refused.
                wait_until(lambda clients=clients: clients.refused, "a refusal")
                cluster.start(other)
                clients.wait_for_answers(100)
                clients.finish()
            assert not clients.too_slow, clients.too_slow
            history += clients.history
            cluster.start(leader)
    wrong = check_pipelines(history)
    assert wrong is None, wrong


# ---- what the checkers must find


def written(op: str, value: Any, out: Any, at: int, status: Any = "ok") -> Operation:
    return Operation("a", op, "k", value, out, at * 10, at * 10 + 5, status)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    "refused_and_then",
    [
        [written("set", "new", None, 1, "fail"), written("get", None, "new", 2)],
        [written("cas", ("old", "new"), None, 1, "fail"), written("get", None, "new", 2)],
        [written("incr", 1, None, 1, "fail"), written("get", None, "1", 2)],
        [written("del", None, None, 1, "fail"), written("get", None, None, 2)],
        # The same value, seen only later and by another write.
        [written("set", "new", None, 1, "fail"), written("get", None, "old", 2), written("cas", ("new", "x"), True, 3)],
    ],
)
def test_the_checker_finds_a_refused_write_that_took_effect(refused_and_then: list[Operation]) -> None:
    before = written("set", "old", "OK", 0) if refused_and_then[0].op != "incr" else written("get", None, None, 0)
    assert check([before, *refused_and_then]).verdict is Verdict.VIOLATION
    unknown = [written(one.op, one.value, None, 1, "unknown") for one in refused_and_then[:1]]
    assert check([before, *unknown, *refused_and_then[1:]]).verdict is Verdict.LINEARIZABLE


def test_the_checker_says_which_write_was_refused() -> None:
    refused = written("incr", 2, None, 1, "fail")
    other = written("incr", 5, None, 1, "fail")
    assert wrong_with([refused, other, written("get", None, None, 2)]) is None
    found = str(wrong_with([refused, other, written("get", None, "2", 2)]))
    assert str(refused) in found
    assert str(other) not in found
    assert "refused" not in str(wrong_with([refused, other, written("get", None, "3", 2)]))


def pipeline(connection: int, *pairs: tuple[str, Any], at: int = 0) -> list[Asked]:
    """Commands that were sent at once, with their answers; "unknown": there was none."""
    return [
        told(connection, turn, command.split(), answer, at * 10, None if answer == "unknown" else at * 10 + 5)
        for turn, (command, answer) in enumerate(pairs, at * 10)
    ]


def test_the_checker_finds_a_read_that_shows_a_later_command_of_its_connection() -> None:
    seen = pipeline(1, ("RPUSH q job", 1), ("LRANGE q 0 -1", ["job"]), ("DEL q", 1))
    assert check_pipelines(seen) is None
    # As one set of requests without an order these answers make sense: the read may come first.
    unseen = pipeline(1, ("RPUSH q job", 1), ("LRANGE q 0 -1", []), ("DEL q", 1))
    assert 'LRANGE", "q"' in str(check_pipelines(unseen))
    assert check_pipelines([told(at, 0, json.loads(one.data), json.loads(one.answer or b""), 0, 5)
                            for at, one in enumerate(unseen)]) is None  # fmt: skip
    assert check_pipelines(pipeline(1, ("GET k", "new"), ("SET k new", "OK"))) is not None


def test_the_checker_of_pipelines_knows_other_connections_and_lost_answers() -> None:
    first = pipeline(1, ("RPUSH q a", 1), ("LRANGE q 0 -1", ["a", "b"]), ("DEL q", 1))
    assert check_pipelines([*first, *pipeline(2, ("RPUSH q b", 2))]) is None
    assert check_pipelines([*first, *pipeline(2, ("RPUSH q b", 2), at=1)]) is not None  # it came after all that
    # A command without an answer may take effect at any time, or never.
    lost = pipeline(1, ("RPUSH q a", "unknown"), ("LLEN q", 0))
    assert check_pipelines([*lost, *pipeline(2, ("LRANGE q 0 -1", ["a"]), at=1)]) is None
    assert check_pipelines([*lost, *pipeline(2, ("LRANGE q 0 -1", []), at=1)]) is None
    # ... but not before a read that was sent before it.
    assert check_pipelines(pipeline(1, ("LLEN q", 1), ("RPUSH q a", "unknown"))) is not None
