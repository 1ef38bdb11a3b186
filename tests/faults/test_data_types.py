"""Linearizability of lists, hashes, sorted sets and scripts under faults.

Each request touches one partition of three keys of different types. The model applies the same operations to Python
values, and `explain_history` searches for an order that produces all the replies.
"""

import json
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any
lazy from pathlib import Path

import pytest
from tests.harness.process_cluster import ProcessCluster
from tests.harness.timing import FAILOVER
from tests.harness.waiting import wait_until
from tests.harness.wire import Error, Wire

from tenure.sim.sequential import Asked, explain_history

PARTS = 4
CLIENTS = 6
ANSWER_S = 3.0  # clients abandon a frozen member after this long
# Moves the head of the list, if any, to the sorted set and increments a counter.
MOVE = """
local value = redis.call('LPOP', KEYS[1])
if not value then return {0} end
redis.call('ZADD', KEYS[2], #value, value)
return {redis.call('HINCRBY', KEYS[3], 'moved', 1), value}
"""
CERTAINLY_NOT = (b"TRYAGAIN", b"CLUSTERDOWN")
NOTHING_SENT, NOTHING_TOLD = object(), object()

State = tuple[tuple[str, ...], tuple[tuple[int, str], ...], tuple[tuple[str, int], ...]]  # list, sorted set, hash


class ThreeKeys:
    """The sequential model. Requests are [part, operation, argument]; requests and replies are JSON."""

    def partition(self, data: bytes) -> int:
        return int(json.loads(data)[0])

    def initial(self) -> State:
        return (), (), ()

    def step(self, state: State, data: bytes) -> tuple[State, bytes]:
        _, operation, argument = json.loads(data)
        after, answer = getattr(self, operation)(*state, argument)
        return after, json.dumps(answer).encode()

    def push(self, items: Any, scored: Any, counts: Any, value: str) -> Any:
        return ((*items, value), scored, counts), len(items) + 1

    def pop(self, items: Any, scored: Any, counts: Any, _: None) -> Any:
        return (items[1:], scored, counts), items[0] if items else None

    def all(self, items: Any, scored: Any, counts: Any, _: None) -> Any:
        return (items, scored, counts), [list(items), [value for _, value in scored]]

    def score(self, items: Any, scored: Any, counts: Any, value: str) -> Any:
        left = [one for one in scored if one[1] != value]
        return (items, tuple(sorted([*left, (len(value), value)])), counts), int(len(left) == len(scored))

    def least(self, items: Any, scored: Any, counts: Any, _: None) -> Any:
        return (items, scored[1:], counts), [scored[0][1], str(scored[0][0])] if scored else []

    def count(self, items: Any, scored: Any, counts: Any, name: str) -> Any:
        now = {**dict(counts), name: dict(counts).get(name, 0) + 1}
        return (items, scored, tuple(sorted(now.items()))), now[name]

    def move(self, items: Any, scored: Any, counts: Any, _: None) -> Any:
        if not items:
            return (items, scored, counts), [0]
        (_, scored, _), _ = self.score(items, scored, counts, items[0])
        (_, _, counts), moved = self.count(items, scored, counts, "moved")
        return (items[1:], scored, counts), [moved, items[0]]


def ask(client: Wire, part: int, operation: str, argument: Any) -> Any:
    """Run one of the model's operations on a member."""
    items, scored, counts = (f"{kind}:{part}" for kind in ("list", "sorted", "hash"))
    requests: dict[str, list[list[str]]] = {
        "push": [["RPUSH", items, str(argument)]],
        "pop": [["LPOP", items]],
        "all": [["MULTI"], ["LRANGE", items, "0", "-1"], ["ZRANGE", scored, "0", "-1"], ["EXEC"]],
        "score": [["ZADD", scored, str(len(str(argument))), str(argument)]],
        "least": [["ZPOPMIN", scored]],
        "count": [["HINCRBY", counts, str(argument), "1"]],
        "move": [["EVAL", MOVE, "3", items, scored, counts]],
    }
    return [client.call(*words) for words in requests[operation]][-1]


def plain(reply: Any) -> Any:
    if isinstance(reply, list):
        return [plain(one) for one in reply]
    return reply.decode() if type(reply) is bytes else reply


def work(number: int, ports: list[int], over: threading.Event, history: list[Asked]) -> None:
    source = random.Random(number)
    client: Wire | None = None
    turn = 0
    while not over.is_set():
        turn += 1
        operation = source.choice(["push", "push", "pop", "all", "score", "least", "count", "move", "move"])
        argument = f"{'x' * source.randrange(4)}{number}.{turn}" if operation in ("push", "score") else None
        data = json.dumps([source.randrange(PARTS), operation, "n" if operation == "count" else argument]).encode()
        call_ns, answer = time.monotonic_ns(), NOTHING_SENT
        try:
            client = client or Wire(source.choice(ports), ANSWER_S)
            answer = NOTHING_TOLD
            answer = plain(ask(client, *json.loads(data)))
        except OSError, EOFError:
            if client is not None:
                client.close()
            client = None
            time.sleep(0.02)
        if isinstance(answer, Error):
            assert bytes(answer).startswith((b"UNKNOWN", *CERTAINLY_NOT)), answer
            answer = NOTHING_TOLD if bytes(answer).startswith(b"UNKNOWN") else NOTHING_SENT
        ret_ns = time.monotonic_ns()
        if answer is NOTHING_TOLD and operation != "all":
            history.append(
                Asked(client=number, data=data, answer=None, call_ns=call_ns, ret_ns=None, place=(ret_ns, True))
            )
        elif answer is not NOTHING_TOLD and answer is not NOTHING_SENT:
            told = json.dumps(answer).encode()
            history.append(
                Asked(client=number, data=data, answer=told, call_ns=call_ns, ret_ns=ret_ns, place=(ret_ns, False))
            )
        time.sleep(0.003)
    if client is not None:
        client.close()


@pytest.mark.long
def test_collections_and_scripts_are_linearizable_across_failovers(tmp_path: Path) -> None:
    history: list[Asked] = []
    over = threading.Event()

    def wait_for_answers(count: int = 200) -> None:
        goal = len(history) + count
        wait_until(lambda: len(history) >= goal, f"{count} operations")

    with ProcessCluster(tmp_path, config=FAILOVER) as cluster, ThreadPoolExecutor(CLIENTS) as pool:
        clients = [pool.submit(work, i, list(cluster.redis_ports.values()), over, history) for i in range(CLIENTS)]
        try:
            for remove, bring_back in ((cluster.kill, cluster.start), (cluster.freeze, cluster.resume)):
                wait_for_answers()
                remove(gone := cluster.leader_id())
                cluster.leader_id()
                wait_for_answers()
                bring_back(gone)
            wait_for_answers()
        finally:
            over.set()
            for client in clients:
                client.result()
    told = [one for one in history if one.ret_ns is not None]
    assert len(told) > 500
    assert {json.loads(one.data)[1] for one in told} == {"push", "pop", "all", "score", "least", "count", "move"}
    assert explain_history(history, ThreeKeys()) is None


def test_the_model_finds_a_lost_element() -> None:

    def asked(at: int, operation: str, argument: Any, answer: Any) -> Asked:
        data = json.dumps([0, operation, argument]).encode()
        told = json.dumps(answer).encode()
        return Asked(client=0, data=data, answer=told, call_ns=2 * at, ret_ns=2 * at + 1, place=(at, False))

    history = [asked(0, "push", "a", 1), asked(1, "push", "b", 2), asked(2, "move", None, [1, "a"])]
    assert explain_history([*history, asked(3, "all", None, [["b"], ["a"]])], ThreeKeys()) is None
    assert explain_history([*history, asked(3, "all", None, [["b"], []])], ThreeKeys()) is not None
