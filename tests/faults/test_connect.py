"""Clients of `tenure.connect` follow a leader that keeps moving, and their history must be linearizable."""

import asyncio
import itertools
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest
from tests.faults.checks import check_cluster
from tests.faults.clients import Book
from tests.harness.process_cluster import ProcessCluster
from tests.harness.timing import FAILOVER
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._remote import route
from tenure.errors import OutcomeUnknown, Timeout
from tenure.sim.history import Operation

CALL_S = 5.0
KEYS_LAST_S = 1.0  # keys are replaced this often, to keep the checker's search short
ACCOUNTS = [f"account/{number}" for number in range(8)]


def record_calls(name: str, call, book: Book, source: random.Random, over: threading.Event) -> None:
    """Make random calls with `call(method, *arguments)`, and record them."""
    for number in itertools.count():
        if over.wait(0.002):
            return
        op = source.choice(["get", "get", "set", "incr"])
        key, value = f"{int(time.monotonic() / KEYS_LAST_S)}/{source.randrange(2)}", None
        if op == "set":
            value = str(source.randrange(1 << 40) + number)
        call_ns, status, out = time.monotonic_ns(), "ok", None
        try:
            out = call("increment" if op == "incr" else op, key, *([value.encode()] if value else []))
        except Timeout:
            status = "fail"
        except OutcomeUnknown:
            status = "unknown"
        out = out.decode() if isinstance(out, bytes) else out
        book.write(
            Operation(name, op, key, value, out, call_ns, time.monotonic_ns() if status == "ok" else None, status)
        )


def record_awaited_calls(name: str, store: tenure.Store, *rest) -> None:
    with asyncio.Runner() as runner:
        record_calls(name, lambda method, *arguments: runner.run(getattr(store.aio, method)(*arguments)), *rest)


def move_money(store: tenure.Store, source: random.Random, over: threading.Event) -> None:
    """Each attempt reads all accounts together, and must see that their sum is zero."""

    def move(transaction):
        balances = [balance or 0 for balance in transaction.json.get_many(ACCOUNTS)]
        assert sum(balances) == 0
        for index, amount in zip(source.sample(range(len(ACCOUNTS)), 2), (1, -1), strict=True):
            transaction.json[ACCOUNTS[index]] = balances[index] + amount

    while not over.wait(0.01):
        try:
            store.run(move, timeout=CALL_S)
        except Timeout, OutcomeUnknown, tenure.errors.Conflict:
            continue


def move_leader(cluster: ProcessCluster, fault: str, source: random.Random) -> None:
    others = cluster.others(leader := cluster.leader_id())
    if fault == "transfer":
        cluster.lead_with(source.choice(others))
        return
    begin, end = (cluster.kill, cluster.start) if fault == "kill" else (cluster.freeze, cluster.resume)
    begin(leader)
    cluster.leader_id(among=others)
    time.sleep(source.uniform(0, 0.3))
    end(leader)


@pytest.mark.long(keep=1)
@pytest.mark.parametrize("reads", ["lease", "read_index"])
def test_history_is_linearizable_while_clients_follow_a_moving_leader(tmp_path, book, seed, long, reads, monkeypatch):
    monkeypatch.setattr(route, "CALLS_PER_LEADER_SEARCH", 10)
    monkeypatch.setattr(route, "LEADER_SEARCH_EVERY_S", 0.2)
    source, over = random.Random(seed), threading.Event()
    with ProcessCluster(tmp_path, config=replace(FAILOVER, reads=reads)) as cluster, ThreadPoolExecutor(8) as pool:
        addresses = [f"127.0.0.1:{port}" for port in cluster.redis_ports.values()]
        stores = [tenure.connect((addresses * 2)[first : first + 3], timeout=CALL_S) for first in range(3)]
        clients = []

        def all_ask_the_leader() -> bool:
            port, routes = cluster.redis_ports[cluster.leader_id()], [store._backend._route for store in stores]
            asked = {(one.leader or one.current).address[1] for one in routes}
            return asked == {port} or any(client.done() for client in clients)

        try:
            for number, store in enumerate(stores):
                shared = book, random.Random(source.random()), over

                def call(method, *arguments, store=store):
                    return getattr(store, method)(*arguments)

                clients.append(pool.submit(record_calls, f"thread-{number}", call, *shared))
                clients.append(pool.submit(record_awaited_calls, f"task-{number}", store, *shared))
            clients += [pool.submit(move_money, store, random.Random(source.random()), over) for store in stores[:2]]
            for fault in ["transfer", "kill", "freeze"] * (10 if long else 2):
                wait_until(all_ask_the_leader, "all clients have found the leader")
                move_leader(cluster, fault, source)
        finally:
            over.set()
        for client in clients:
            client.result(HANG_S)
        for store in stores:
            store.close()
        print(f"{check_cluster(cluster, book)} operations")
