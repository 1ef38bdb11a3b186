"""Three members in three processes, one of them killed under its clients."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from tests.harness.ports import free_port
from tests.harness.waiting import wait_until
from tests.harness.wire import Status, Wire

CHILD = Path(__file__).parents[3] / "benchmarks" / "resp.py"


class Process:
    def __init__(self, **arguments: object) -> None:
        Path(str(arguments["directory"])).mkdir()
        self.process = subprocess.Popen(
            [sys.executable, str(CHILD), "--member", json.dumps(arguments)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        assert self.process.stdout is not None
        self.port = int(self.process.stdout.readline())

    def leads(self) -> bool:
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        self.process.stdin.write("\n")
        self.process.stdin.flush()
        return bool(json.loads(self.process.stdout.readline())["leads"])

    def end(self) -> None:
        self.process.kill()
        self.process.communicate()


def count(port: int, is_over: threading.Event) -> list[object]:
    """What INCR answers until `is_over` is set, and 100 times more."""
    replies: list[object] = []
    with Wire(port) as client:
        while not is_over.is_set():
            replies.extend(client.call("INCR", "n") for _ in range(10))
        replies.extend(client.call("INCR", "n") for _ in range(100))
    return replies


@pytest.mark.long(keep=2)
@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "silent"])
def test_a_leader_that_is_gone(tmp_path: Path, io_threads: int, how: signal.Signals) -> None:
    ports = {id: free_port() for id in (1, 2, 3)}
    common = {"ports": ports, "fsync": True, "io_threads": io_threads}
    members = [Process(directory=str(tmp_path / str(id)), id=id, **common) for id in ports]
    try:
        leader = wait_until(lambda: next((m for m in members if m.leads()), None))
        follower, other = (m for m in members if m is not leader)
        with Wire(leader.port) as first, Wire(follower.port) as second:
            assert first.call("SET", "a", 1) == Status(b"OK")
            assert second.call("GET", "a") == b"1"
            is_over = threading.Event()
            with ThreadPoolExecutor(8) as pool:
                counted = [pool.submit(count, follower.port, is_over) for _ in range(8)]
                time.sleep(0.3)
                leader.process.send_signal(how)
                new = wait_until(lambda: next((m for m in (follower, other) if m.leads()), None))
                is_over.set()
                replies = [reply for one in counted for reply in one.result()]
            # Each was carried out, and once, whether or not its answer was lost with the leader.
            assert sorted(replies, key=str) == sorted(range(1, len(replies) + 1), key=str)
            with Wire(new.port) as third:
                assert third.call("GET", "n") == b"%d" % len(replies)
                assert third.call("GET", "a") == b"1"
    finally:
        for one in members:
            one.end()
