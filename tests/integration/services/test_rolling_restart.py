"""Three four-worker instances use rate limits, schedules, JSON, settings and the CLI during a rolling restart."""

import contextlib
import itertools
import json
import os
import signal
import socket
import statistics
import subprocess
import sys
import threading
import time
from collections import defaultdict
from datetime import UTC, datetime, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest
from tests.harness.ports import free_addresses
from tests.harness.processes import Process
from tests.harness.speed import fast_enough, took_less
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.cli import processes
from tests.integration.cli.processes import environment

import tenure
from tenure._services.schedules.records import Record

INSTANCES = (1, 2, 3)
WORKERS = ("threads", "threads", "asyncio", "connect")
LIMIT = 100
EXACT_LIMIT = 5
CURRENT_S = 0.1


class Service(contextlib.ExitStack):
    def __init__(self, directory):
        super().__init__()
        addresses = list(free_addresses(range(6)).values())
        self.peers, self.redis = addresses[:3], addresses[3:]
        self.directory = directory
        self.daily_at = datetime.now(ZoneInfo("Asia/Kolkata")).replace(microsecond=0) + timedelta(seconds=15)
        self.yearly_month = (self.daily_at + timedelta(days=180)).month  # never due during the test
        self.workers = {}
        self.stopped_at = {}  # by pid
        self._events = defaultdict(list)
        self._read = 0

    def start(self, id):
        worker = [sys.executable, Path(__file__).with_name("worker.py")]
        arguments = [f"{self.daily_at:%X}", self.directory / str(id), str(id), ",".join(self.redis), *self.peers]
        variables = {"HANG_S": str(HANG_S), "YEARLY": f"0 0 1 {self.yearly_month} *"}
        options = {"stdin": subprocess.PIPE, "env": environment() | variables}
        with (self.directory / "events").open("ab") as events:
            self.workers[id] = [
                self.enter_context(
                    Process([*worker, kind, *arguments], log=self.directory / f"log-{id}", stdout=events, **options)
                )
                for kind in WORKERS
            ]

    def stop(self, id):
        for worker in self.workers[id]:
            self.stopped_at[worker.pid] = time.monotonic()
            worker.stdin.close()
        assert [worker.wait(HANG_S) for worker in self.workers[id]] == [0] * len(WORKERS), worker.describe()
        del self.workers[id]
        wait_until(lambda: not self.listens(id), "the member ends with its last worker")

    def listens(self, id):
        host, port = self.redis[id - 1].split(":")
        with socket.socket() as probe:
            return probe.connect_ex((host, int(port))) == 0

    def running(self):
        return list(itertools.chain(*self.workers.values()))

    def events(self, kind, **facts):
        with (self.directory / "events").open("rb") as file:
            file.seek(self._read)
            for line in file.read().split(b"\n")[:-1]:
                self._read += len(line) + 1
                event = json.loads(line)
                self._events[event["kind"]].append(event)
        return [one for one in self._events[kind] if facts.items() <= one.items()]

    def serve_for(self, ticks):
        """Wait until all workers serve requests, and then for some runs of their schedule."""

        def all_are_ready():
            for worker in self.running():
                assert worker.poll() is None, worker.describe()
            return {worker.pid for worker in self.running()} <= {one["pid"] for one in self.events("ready")}

        wait_until(all_are_ready, "every worker is ready")
        wanted = len(self.events("run", name="tick")) + ticks
        wait_until(lambda: len(self.events("run", name="tick")) >= wanted, "the schedule goes on")

    def windows(self, kind):
        found = defaultdict(list)
        for event in self.events(kind):
            found[event["window"]].append(event)
        return found.values()

    def shell(self, *arguments):
        done = processes.tenure(
            *arguments, "--redis", ",".join(self.redis), "--timeout", str(HANG_S), timeout=2 * HANG_S
        )
        assert done.returncode == 0, done.stderr
        return done.stdout


@pytest.fixture
def service(tmp_path):
    with Service(tmp_path) as service:
        for id in INSTANCES:
            service.start(id)
        yield service
    wait_until(lambda: not any(map(service.listens, INSTANCES)), "all members end")


@pytest.fixture
def store(service):
    with tenure.connect(service.redis, timeout=HANG_S) as connected:
        # Record a run for yesterday, so that workers that start late still catch up on today's run.
        yesterday_ms = int(service.daily_at.timestamp() - 86_400) * 1000
        connected["tenure:schedule:daily"] = Record(yesterday_ms, "done", 1, 1).encode()
        connected.json["app/limit"] = LIMIT
        yield connected


@contextlib.contextmanager
def changing_settings(store):
    """Change a setting ten times a second. Yields each revision's acknowledgement time."""
    written, over = {}, threading.Event()

    def change():
        while not over.wait(0.1):
            revision = store.increment("app/revision")
            written[revision] = time.monotonic()

    thread = threading.Thread(target=change)
    thread.start()
    try:
        yield written
    finally:
        over.set()
        thread.join()


@contextlib.contextmanager
def shell_watch(service, prefix):
    """Yields a function that returns the values that `tenure watch` has printed."""
    command = [*processes.TENURE, "watch", prefix, "--json", "--redis", ",".join(service.redis)]
    printed = service.directory / "watched"
    with (
        printed.open("w") as output,
        Process(command, stdout=output, stderr=subprocess.PIPE, env=environment()) as watcher,
    ):
        assert b"watching" in watcher.stderr.readline()
        yield lambda: [int(json.loads(line)["value"]) for line in printed.read_text().split("\n")[:-1]]


def use_the_shell(service, id):
    service.shell("set", f"restarted/{id}", "true")
    assert service.shell("get", f"restarted/{id}") == "true\n"
    assert service.shell("keys", "restarted/").split() == [f"restarted/{one}" for one in range(1, id + 1)]
    assert "  deployment\n" in service.shell("locks")


def settings_delays(service, written):
    """Yield how many seconds each change took to reach each worker that was running at the time."""
    for ready in service.events("ready"):
        seen = service.events("settings", pid=ready["pid"])
        for revision, at in written.items():
            if ready["at"] < at < service.stopped_at[ready["pid"]] - CURRENT_S:
                yield next((one["at"] for one in seen if one["revision"] >= revision), float("inf")) - at


def check_limits(service):
    """Check the rate limits, and return the largest number of requests allowed in one window."""
    counts = []
    for workers in service.windows("fast"):
        counts.append(passed := sum(one["passed"] for one in workers))
        assert passed <= LIMIT
        assert passed >= LIMIT or not any(one["refused"] for one in workers)
    fast_enough(statistics.median(counts) >= LIMIT, "the load has not reached the limit")
    for asked in service.windows("exact"):
        assert sum(one["allowed"] for one in asked) == min(len(asked), EXACT_LIMIT)
    return max(counts)


@pytest.mark.long
@pytest.mark.speed
@pytest.mark.timeout(900)  # starts about forty processes, mostly in sequence
def test_limits_schedules_and_settings_work_during_a_rolling_restart(service, store):
    service.serve_for(1)
    long_ago_ms = int(datetime(1970, service.yearly_month, 1, tzinfo=UTC).timestamp()) * 1000
    for name in ("caught up", "skipped"):
        store[f"tenure:schedule:{name}"] = Record(long_ago_ms, "done", 1, 1).encode()
    with shell_watch(service, "app/revision") as watched, store.lock("deployment", ttl=60):
        with changing_settings(store) as written:
            for id in INSTANCES:
                service.serve_for(1)
                service.stop(id)
                service.serve_for(2)
                service.start(id)
                service.serve_for(1)
                use_the_shell(service, id)
        wait_until(lambda: watched() == list(written), "`tenure watch` has printed each change once")
    latest = {"revision": max(written)}
    wait_until(lambda: all(service.events("settings", pid=one.pid, **latest) for one in service.running()), "settings")
    wait_until(lambda: service.events("run", name="caught up"), "the missed run")
    wait_until(lambda: service.events("run", name="daily"), "the daily run")
    ticks = service.events("run", name="tick")
    for worker in service.running():  # drain all together, while there is still a quorum
        service.stopped_at[worker.pid] = time.monotonic()
        os.write(worker.stdin.fileno(), b"drain")
    wait_until(
        lambda: {worker.pid for worker in service.running()} <= {one["pid"] for one in service.events("drained")},
        "no request is under way, which would fail without a majority",
    )
    assert store.json["visits"] == store.json["orders"]["count"] == len(service.events("exact"))
    assert store.ttl("visits") < 3600
    for worker in service.running():
        worker.stdin.close()
    assert {worker.wait(HANG_S) for worker in service.running()} == {0}

    most, delays = check_limits(service), list(settings_delays(service, written))
    print(
        f"{sum(one['passed'] + one['refused'] for one in service.events('fast'))} requests, of which at most {most} "
        f"passed a limit of {LIMIT}; {len(ticks)} runs; {len(written)} changes of settings arrived {len(delays)} "
        f"times, after {statistics.median(delays):.3f} s in the median and {max(delays):.3f} s at most"
    )
    assert service.events("fault") == []
    for one, later in itertools.pairwise(ticks):
        assert later["due"] > one["due"]
        assert later["attempt"] == 1
        fast_enough(later["due"] == one["due"] + 1, f"the runs between {one['due']} and {later['due']} were skipped")
        assert later["token"] > one["token"]
    assert [one["due"] for one in service.events("run", name="daily")] == [service.daily_at.timestamp()]
    assert (len(service.events("run", name="caught up")), service.events("run", name="skipped")) == (1, [])
    took_less(max(delays), CURRENT_S)


@pytest.mark.long
def test_run_of_a_killed_worker_is_retried_only_if_retry_is_set(service, store):
    service.serve_for(1)
    changes = store.watch("tenure:schedule:not retried")
    store["kill/not retried"] = b"1"
    (killed,) = wait_until(lambda: service.events("run", name="not retried"), "the run that kills its worker")
    records = iter(lambda: changes.next(HANG_S).json, None)
    last = next(one for one in records if one["token"] >= killed["token"] and one["state"] != "running")
    assert (last["state"], last["due_ms"] / 1000, last["token"]) == ("failed", killed["due"], killed["token"])

    store["kill/retried"] = b"1"
    # The worker killed above may also have been running this schedule, so ignore that run's retry.
    (first,) = wait_until(lambda: service.events("run", name="retried", attempt=1), "the run that kills its worker")
    second, *_ = wait_until(lambda: service.events("run", name="retried", due=first["due"])[1:], "the next attempt")
    assert second["attempt"] > 1
    assert second["token"] > first["token"]
    assert service.events("run", name="not retried") == [killed]
    wait_until(lambda: [worker.poll() for worker in service.running()].count(-signal.SIGKILL) == 2, "two have died")
