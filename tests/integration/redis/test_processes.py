"""Failover of a three-process cluster under load from Redis clients."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
lazy from pathlib import Path

import pytest
from tests.harness.process_cluster import ProcessCluster
from tests.harness.timing import FAILOVER
from tests.harness.waiting import wait_until
from tests.harness.wire import Error, Status, Wire

TIME_LIMIT_S = 5  # the members' command timeout
CLIENTS = 8


def count(port: int, is_over: threading.Event, replies: list[object]) -> None:
    """Collect INCR replies until `is_over` is set, then 100 more. Only timeouts may cause errors."""

    def increment(times: int) -> None:
        for _ in range(times):
            began = time.monotonic()
            replies.append(reply := client.call("INCR", "n"))
            assert isinstance(reply, int) or time.monotonic() - began > 0.9 * TIME_LIMIT_S, reply

    with Wire(port) as client:
        while not is_over.is_set():
            increment(10)
        increment(100)


def read(port: int, key: str) -> object:
    with Wire(port) as wire:
        return wait_until(lambda: not isinstance(reply := wire.call("GET", key), Error) and [reply])[0]


@pytest.mark.parametrize("how", ["kill", "freeze"], ids=["killed", "silent"])
def test_increments_are_applied_once_when_the_leader_is_killed_or_frozen(
    tmp_path: Path, io_threads: int, how: str
) -> None:
    replies: list[object] = []
    is_over = threading.Event()
    with ProcessCluster(tmp_path, config=FAILOVER, io_threads=io_threads) as cluster:
        ports, leader = cluster.redis_ports, cluster.leader_id()
        follower = cluster.others(leader)[0]
        with Wire(ports[leader]) as first:
            wait_until(lambda: first.call("SET", "a", 1) == Status(b"OK"))
        assert read(ports[follower], "a") == b"1"
        with ThreadPoolExecutor(CLIENTS) as pool:
            counting = [pool.submit(count, ports[follower], is_over, replies) for _ in range(CLIENTS)]
            try:
                wait_until(lambda: len(replies) > 20 * CLIENTS)
                cluster.lead_with(leader)  # a stall may have caused an election
                getattr(cluster, how)(leader)
                new = cluster.leader_id()
            finally:
                is_over.set()
            for one in counting:
                one.result()
        # Each increment was applied once, even if the old leader's reply was lost.
        counts = [reply for reply in replies if isinstance(reply, int)]
        unknown = sum(isinstance(reply, Error) and reply.startswith(b"UNKNOWN") for reply in replies)
        total = int(read(ports[new], "n"))
        assert len(set(counts)) == len(counts) <= total <= len(counts) + unknown
        assert 1 <= min(counts) <= max(counts) <= total
        assert read(ports[new], "a") == b"1"
