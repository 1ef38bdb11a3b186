"""Reads from clients' memory stay linearizable while leaders are killed, replaced, paused and cut off."""

import contextlib
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.faults.checks import check_cluster
from tests.faults.test_connect import move_leader
from tests.faults.test_partitions import both_ways
from tests.harness.process_cluster import ProcessCluster
from tests.harness.timing import FAILOVER
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._observation.leased_prefixes import client_read_counts
from tenure.errors import OutcomeUnknown, Timeout
from tenure.sim.history import Operation

FAULTS = ("transfer", "kill", "freeze", "cut")


def record(book, name: str, op: str, key: str, call) -> None:
    call_ns, status, out = time.monotonic_ns(), "ok", None
    try:
        out = call(key)
    except Timeout:
        status = "fail"
    except OutcomeUnknown:
        status = "unknown"
    out = out.decode() if isinstance(out, bytes) else out
    book.write(Operation(name, op, key, None, out, call_ns, time.monotonic_ns() if status == "ok" else None, status))


def strike(cluster: ProcessCluster, fault: str, source: random.Random) -> None:
    if fault != "cut":
        return move_leader(cluster, fault, source)
    others = cluster.others(leader := cluster.leader_id())
    cluster.network.cut(*both_ways(leader, others))
    cluster.leader_id(among=others)
    time.sleep(source.uniform(0, 0.3))
    return cluster.network.heal()


@pytest.mark.long
def test_history_with_leased_readers_is_linearizable(tmp_path, book, seed, long):
    """Each round has a prefix of its own, which is leased when its fault strikes, and is written at the same time."""
    source = random.Random(seed)
    keys = [f"{number:02}/count" for number in range(len(FAULTS) * (6 if long else 2))]
    with (
        ProcessCluster(tmp_path, config=FAILOVER, network="proxy") as cluster,
        ThreadPoolExecutor(8) as pool,
        contextlib.ExitStack() as stack,
    ):
        addresses = [f"127.0.0.1:{port}" for port in cluster.redis_ports.values()] * 2
        *readers, writer = (
            stack.enter_context(tenure.connect(addresses[first : first + 3], timeout=5, read_mostly=prefixes))
            for first, prefixes in zip((0, 1, 2, 0), [[key[:3] for key in keys]] * 3 + [None], strict=True)
        )

        def read(number: int, key: str, over: threading.Event) -> None:
            while not over.wait(0.005):
                record(book, f"reader-{number}", "get", key, readers[number].get)

        def hits() -> list[int]:
            return [client_read_counts(reader._groups.backends)[0] for reader in readers]

        for key, fault in zip(keys, FAULTS * len(keys), strict=False):
            over, before = threading.Event(), hits()
            threads = [pool.submit(read, number, key, over) for number in range(len(readers))]
            try:
                wait_until(lambda before=before: all(map(int.__gt__, hits(), before)), "all readers have had a hit")
                threads.append(pool.submit(strike, cluster, fault, source))
                time.sleep(source.choice([0, 0.05, 0.3]))
                for _ in range(2):
                    record(book, "writer", "incr", key, writer.increment)
                threads[-1].result(HANG_S)
            finally:
                over.set()
            for thread in threads:
                thread.result(HANG_S)
        print(f"{check_cluster(cluster, book)} operations, {sum(hits())} from memory")
