"""When the leader is lost, rejected writes never take effect and each connection's commands stay in order.

The clients connect to followers, and time out or are rejected before an election can finish. The fixed histories at
the end each contain one violation that the checkers must detect.
"""

import json
import time
from pathlib import Path
from typing import Any

import pytest
from tests.faults.checks import check_cluster, wrong_with
from tests.faults.clients import Book, Load
from tests.faults.pipelines import Pipelines, check_pipelines, told
from tests.faults.timing import SLOW_FAILOVER
from tests.harness.process_cluster import ProcessCluster
from tests.harness.waiting import HANG_S, wait_until

from tenure.sim.history import Operation
from tenure.sim.linearizability import Verdict, check
lazy from tenure.sim.sequential import Asked


def test_rejected_write_never_takes_effect(tmp_path: Path, book: Book, seed: int, long: bool) -> None:
    """A follower that times out must not report a write as rejected if it has already forwarded it."""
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


def test_pipeline_order_is_preserved_across_failover(tmp_path: Path, seed: int, long: bool) -> None:
    """A read must not see the effects of later commands on the same connection."""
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


def test_rejected_redis_command_never_takes_effect(tmp_path: Path, seed: int, long: bool) -> None:
    """A member without a quorum must answer every command, but not reject one that it has already forwarded."""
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
                # Commands that were already forwarded cannot be rejected, so wait for a later one.
                wait_until(lambda clients=clients: clients.refused, "a refusal")
                cluster.start(other)
                clients.wait_for_answers(100)
                clients.finish()
            assert not clients.too_slow, clients.too_slow
            history += clients.history
            cluster.start(leader)
    wrong = check_pipelines(history)
    assert wrong is None, wrong


# ---- checker tests


def written(op: str, value: Any, out: Any, at: int, status: Any = "ok") -> Operation:
    return Operation("a", op, "k", value, out, at * 10, at * 10 + 5, status)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    "refused_and_then",
    [
        [written("set", "new", None, 1, "fail"), written("get", None, "new", 2)],
        [written("cas", ("old", "new"), None, 1, "fail"), written("get", None, "new", 2)],
        [written("incr", 1, None, 1, "fail"), written("get", None, "1", 2)],
        [written("del", None, None, 1, "fail"), written("get", None, None, 2)],
        # The rejected value is observed only later, by a compare-and-swap.
        [written("set", "new", None, 1, "fail"), written("get", None, "old", 2), written("cas", ("new", "x"), True, 3)],
    ],
)
def test_checker_detects_rejected_write_that_took_effect(refused_and_then: list[Operation]) -> None:
    before = written("set", "old", "OK", 0) if refused_and_then[0].op != "incr" else written("get", None, None, 0)
    assert check([before, *refused_and_then]).verdict is Verdict.VIOLATION
    unknown = [written(one.op, one.value, None, 1, "unknown") for one in refused_and_then[:1]]
    assert check([before, *unknown, *refused_and_then[1:]]).verdict is Verdict.LINEARIZABLE


def test_checker_identifies_which_rejected_write_took_effect() -> None:
    refused = written("incr", 2, None, 1, "fail")
    other = written("incr", 5, None, 1, "fail")
    assert wrong_with([refused, other, written("get", None, None, 2)]) is None
    found = str(wrong_with([refused, other, written("get", None, "2", 2)]))
    assert str(refused) in found
    assert str(other) not in found
    assert "refused" not in str(wrong_with([refused, other, written("get", None, "3", 2)]))


def pipeline(connection: int, *pairs: tuple[str, Any], at: int = 0) -> list[Asked]:
    """Build the history of one pipeline. The reply "unknown" marks an unanswered command."""
    return [
        told(connection, turn, command.split(), answer, at * 10, None if answer == "unknown" else at * 10 + 5)
        for turn, (command, answer) in enumerate(pairs, at * 10)
    ]


def test_checker_detects_read_reordered_within_a_pipeline() -> None:
    seen = pipeline(1, ("RPUSH q job", 1), ("LRANGE q 0 -1", ["job"]), ("DEL q", 1))
    assert check_pipelines(seen) is None
    # On separate connections these replies would be valid, because the read could come first.
    unseen = pipeline(1, ("RPUSH q job", 1), ("LRANGE q 0 -1", []), ("DEL q", 1))
    assert 'LRANGE", "q"' in str(check_pipelines(unseen))
    assert check_pipelines([told(at, 0, json.loads(one.data), json.loads(one.answer or b""), 0, 5)
                            for at, one in enumerate(unseen)]) is None  # fmt: skip
    assert check_pipelines(pipeline(1, ("GET k", "new"), ("SET k new", "OK"))) is not None


def test_pipeline_checker_allows_interleaving_and_lost_replies() -> None:
    first = pipeline(1, ("RPUSH q a", 1), ("LRANGE q 0 -1", ["a", "b"]), ("DEL q", 1))
    assert check_pipelines([*first, *pipeline(2, ("RPUSH q b", 2))]) is None
    assert check_pipelines([*first, *pipeline(2, ("RPUSH q b", 2), at=1)]) is not None  # sent after `first` finished
    # A command without an answer may take effect at any time, or never.
    lost = pipeline(1, ("RPUSH q a", "unknown"), ("LLEN q", 0))
    assert check_pipelines([*lost, *pipeline(2, ("LRANGE q 0 -1", ["a"]), at=1)]) is None
    assert check_pipelines([*lost, *pipeline(2, ("LRANGE q 0 -1", []), at=1)]) is None
    # It cannot take effect before an earlier read on its connection.
    assert check_pipelines(pipeline(1, ("LLEN q", 1), ("RPUSH q a", "unknown"))) is not None
