"""Three instances of four workers use limits, a schedule, JSON values and settings through a rolling restart."""

import itertools
import json
import socket
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from pathlib import Path

import pytest
from tests.integration.cli.processes import environment, wait_until
from tests.ports import free_addresses

import tenure

pytestmark = [pytest.mark.long, pytest.mark.figures, pytest.mark.timeout(240)]

INSTANCES = (1, 2, 3)
WORKERS = 4
LIMIT = 100


class Service:
    def __init__(self, directory):
        addresses = list(free_addresses(range(6)).values())
        self.peers, self.redis = addresses[:3], addresses[3:]
        self.directory = directory
        self.workers = {}
        self._events = defaultdict(list)
        self._read = 0

    def start(self, id):
        worker = Path(__file__).with_name("worker.py")
        command = [sys.executable, worker, self.directory / str(id), str(id), self.redis[id - 1], *self.peers]
        with (self.directory / "events").open("ab") as events:
            self.workers[id] = [
                subprocess.Popen(command, stdin=subprocess.PIPE, stdout=events, env=environment())
                for _ in range(WORKERS)
            ]

    def stop(self, id):
        for worker in self.workers[id]:
            worker.stdin.close()
        assert [worker.wait(60) for worker in self.workers[id]] == [0] * WORKERS
        del self.workers[id]
        wait_until(lambda: not self.listens(id), "the member ends with its last worker", 60)

    def listens(self, id):
        host, port = self.redis[id - 1].split(":")
        with socket.socket() as probe:
            return probe.connect_ex((host, int(port))) == 0

    def running(self):
        return list(itertools.chain(*self.workers.values()))

    def events(self, kind):
        for line in (self.directory / "events").read_bytes()[self._read :].split(b"\n")[:-1]:
            self._read += len(line) + 1
            event = json.loads(line)
            self._events[event["kind"]].append(event)
        return self._events[kind]

    def await_all(self, kind, **facts):
        """Wait for an event of each worker. Returns the time of the last one."""

        def last():
            assert all(worker.poll() is None for worker in self.running())
            times = {one["pid"]: one["at"] for one in self.events(kind) if facts.items() <= one.items()}
            return all(worker.pid in times for worker in self.running()) and max(times.values())

        return wait_until(last, f"{kind} {facts} in every worker", 60)

    def windows(self, kind):
        found = defaultdict(list)
        for event in self.events(kind):
            found[event["window"]].append(event)
        return found.values()


@pytest.fixture
def service(tmp_path):
    service = Service(tmp_path)
    yield service
    for worker in service.running():
        worker.kill()
        worker.wait()
        worker.stdin.close()
    wait_until(lambda: not any(map(service.listens, INSTANCES)), "all members end", 60)


def change_settings(service, store):
    """Returns how long each of ten changes took from its acknowledgement to the last worker."""
    service.await_all("ready")
    runs, delays = len(service.events("run")), []
    for _ in range(10):
        revision = store.increment("app/revision")
        written = time.monotonic()
        delays.append(service.await_all("settings", revision=revision) - written)
    wait_until(lambda: len(service.events("run")) >= runs + 4, "the schedule goes on", 60)
    return delays


def test_rolling_restart(service):
    for id in INSTANCES:
        service.start(id)
    with tenure.connect(service.redis, timeout=60) as store:
        store.json["app/limit"] = LIMIT
        delays = change_settings(service, store)
        for id in INSTANCES:
            service.stop(id)
            delays += change_settings(service, store)
            service.start(id)
            delays += change_settings(service, store)
        wait_until(
            lambda: store.get_many(["visits", "orders"]) == [b"%d" % len(service.events("exact"))] * 2,
            "each write has counted once",
        )

    for passed in service.windows("fast"):
        assert len(passed) <= LIMIT + len({one["pid"] for one in passed}) * LIMIT // 10
    most = max(map(len, service.windows("fast")))
    assert most >= LIMIT
    assert max(sum(one["allowed"] for one in asked) for asked in service.windows("exact")) == 5

    runs = service.events("run")
    assert all(one["due"] < later["due"] and one["token"] < later["token"] for one, later in itertools.pairwise(runs))

    print(f"at most {most} passed a limit of {LIMIT}; {len(runs)} runs; settings took up to {max(delays):.3f} s")
    assert statistics.quantiles(delays, n=5)[-1] <= 0.1  # not the slowest, which one stall of the machine decides
