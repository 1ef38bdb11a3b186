"""Every fault at once: three real members, clients of every kind, and a check of every answer that they got.

Leaders are killed, stopped and started again, sometimes with another member, so that there is no majority. All the
while the wall clocks of single members step forwards and backwards by seconds to an hour. Meanwhile

- clients in the members' processes write, read and count, with time limits shorter than an election, some from asyncio
  callers that give up;
- others send pipelines over the port of the Redis clients;
- workers that were forked after `tenure.connect` want the same keys and locks (`workers.py`);
- keys are given TTLs, and are read until they are gone.

At the end there must be one order of all operations that explains every answer, with nothing lost, nothing twice and
nothing refused that happened; no lock had two holders, nor stood empty while clients waited for it; keys expired when
they should; and the members' states are equal. A search that finds no answer in time is a failure too.
"""

from __future__ import annotations

import contextlib
import json
import random
import subprocess
import sys
import threading
import time
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tests.faults.clients import Book, Connection, Load, NoAnswerError
from tests.faults.cluster import ROOT, Cluster, wrong_with
from tests.faults.pipelines import Pipelines, judge_pipelines
from tests.harness.waiting import wait_until
from tests.harness.wire import Error, Wire
from tests.soak.campaign.judges import (
    LATE_S,
    MOST,
    ExpiringKey,
    Holding,
    judge_expiries,
    judge_holdings,
    longest_idle_s,
)
from tests.soak.campaign.workers import HOLD_S, LONG, SHORT, TTL_S

from tenure.sim.history import read_history

if TYPE_CHECKING:
    from collections.abc import Callable

WORKERS = 4
OFFSETS_S = (-3600.0, -60.0, -3.0, 3.0, 15.0, 600.0, 3600.0)
CALM_S = 2.5  # at the end, without faults
REDIS_LIMIT_S = 5.0
START_S = 45.0


@dataclass
class Result:
    """The events of a run, and the problems found."""

    seed: int
    seconds: float = 0.0
    operations: Counter[str] = field(default_factory=Counter)
    faults: Counter[str] = field(default_factory=Counter)
    wrong: list[str] = field(default_factory=list)

    def __str__(self) -> str:
        counts = ", ".join(f"{count} {name}" for name, count in self.operations.items())
        faults = ", ".join(f"{count} {name}" for name, count in sorted(self.faults.items()))
        said = "all answers are explained" if not self.wrong else f"{len(self.wrong)} WRONG"
        asked = f"{self.operations.total()} operations ({counts})"
        line = f"seed {self.seed}, {self.seconds:.0f} s: {asked}; {faults}: {said}"
        return "\n\n".join([line, *self.wrong])


class Campaign:
    """One run of the campaign."""

    def __init__(self, folder: Path, cluster: Cluster, *, operations: int, seconds: float, seed: int) -> None:
        self.folder, self.cluster = folder, cluster
        self.most_operations, self.seconds = operations, seconds
        self.source = random.Random(seed)
        self.result = Result(seed)
        self.book = Book(folder / "history.jsonl")
        self.expiring_keys: list[ExpiringKey] = []
        self.holdings: list[Holding] = []
        self.over = threading.Event()
        self.trouble: list[BaseException] = []
        self.load = Load(cluster, self.book, clients=8, seed=seed, pause_s=0.0, keys_last_s=2.0)
        ports = list(cluster.redis_ports.values())
        self.pipelines = Pipelines(lambda: ports, clients=6, seed=seed)
        self.threads = [
            threading.Thread(target=self.guarded, args=(work, random.Random(seed * 1000 + at)), daemon=True)
            for at, work in enumerate([*[self.let_keys_end] * 4, *[self.hold_in_members] * 3])
        ]
        addresses = ",".join(f"127.0.0.1:{port}" for port in ports)
        with (folder / "workers.log").open("w") as log:
            self.workers = subprocess.Popen(
                [sys.executable, "-m", "tests.soak.campaign.workers", str(folder), addresses, str(seed), str(WORKERS),
                 str(int(seconds) + 120)],
                cwd=ROOT, env=cluster.environment | {"PYTHONPATH": f"{cluster.environment['PYTHONPATH']}:{ROOT}"},
                stdin=subprocess.DEVNULL, stdout=log, stderr=log,
            )  # fmt: skip
        self.counted: dict[Path, tuple[int, int]] = {}  # of a history: bytes read, lines in them

    # ---- clients

    def guarded(self, work: Callable[[random.Random], None], source: random.Random) -> None:
        try:
            work(source)
        except BaseException as error:  # noqa: BLE001 - told at the end
            self.trouble.append(error)

    def let_keys_end(self, source: random.Random) -> None:
        """Give a key a TTL, and read it until it must be gone."""
        number = 0
        while not self.over.is_set():
            number += 1
            ttl_s = source.uniform(0.5, 2.5)
            expiring = ExpiringKey(f"expiring/{source.random():.9f}", ttl_s, time.monotonic_ns(), 0)
            if self.redis(source, "SET", expiring.key, "x", "PX", int(ttl_s * 1000)) != b"OK":
                continue
            expiring.ret_ns = time.monotonic_ns()
            until_s = time.monotonic() + ttl_s * MOST + LATE_S + 0.5
            while time.monotonic() < until_s:
                call_ns = time.monotonic_ns()
                value = self.redis(source, "GET", expiring.key)
                if not isinstance(value, Exception):
                    expiring.reads.append((call_ns, time.monotonic_ns(), value is not None))
                time.sleep(source.uniform(0.05, 0.3))
            self.expiring_keys.append(expiring)

    def redis(self, source: random.Random, *words: str | int) -> Any:
        """The reply of some member; an exception where there is none, or an error."""
        try:
            with Wire(source.choice(list(self.cluster.redis_ports.values())), 2.0) as wire:
                reply = wire.call(*words)
        except (OSError, EOFError) as error:
            return error
        return RuntimeError(reply) if isinstance(reply, Error) else reply

    def hold_in_members(self, source: random.Random) -> None:
        """Hold a lock in a member's process, which may be paused or die with it."""
        while not self.over.is_set():
            member = source.choice(self.cluster.members)
            seconds = source.choice(HOLD_S)
            try:
                connection = Connection(self.cluster.port(member))
                with contextlib.closing(connection):
                    answer = connection.ask(
                        30.0, op="hold", key=LONG, ttl=TTL_S, timeout=source.choice([0.5, 5.0]), seconds=seconds
                    )
            except NoAnswerError:
                time.sleep(0.1)
                continue
            if answer["status"] == "ok":
                holder = f"member {member}"
                self.holdings.append(Holding(answer["took_ns"], answer["held_ns"], answer["out"], LONG, holder))

    # ---- faults

    def step_a_clock(self) -> None:
        """One wall clock is wrong from now on, and the others are right."""
        wrong = self.source.choice(self.cluster.members)
        for id, clock in self.cluster.clocks.items():
            clock.set(self.source.choice(OFFSETS_S) if id == wrong else 0.0)
        self.result.faults["steps of wall clocks"] += 1

    def kill(self) -> None:
        leader = self.cluster.leader()
        self.cluster.kill(leader)
        time.sleep(self.source.uniform(0.2, 3.0))
        self.cluster.start(leader)
        self.result.faults["leaders killed"] += 1

    def stop(self) -> None:
        leader = self.cluster.leader()
        self.cluster.stop(leader)
        if self.source.random() < 0.8:  # otherwise it may be back before any member has missed it
            self.cluster.leader(among=tuple(id for id in self.cluster.members if id != leader))
        time.sleep(self.source.uniform(0.2, 1.5))
        self.cluster.resume(leader)
        self.result.faults["leaders stopped"] += 1

    def restart(self) -> None:
        leader = self.cluster.leader()
        self.cluster.terminate(leader)
        self.cluster.start(leader)
        self.result.faults["leaders restarted"] += 1

    def lose_the_majority(self) -> None:
        leader = self.cluster.leader()
        other = self.source.choice([id for id in self.cluster.members if id != leader])
        self.cluster.kill(leader)
        self.cluster.kill(other)
        time.sleep(self.source.choice([1.0, REDIS_LIMIT_S + 0.5]))
        for id in (leader, other):
            self.cluster.start(id)
        self.result.faults["majorities lost"] += 1

    def disturb(self) -> None:
        """One fault after the other, each kind in turn, until it is time."""
        kinds = [self.stop, self.kill, self.restart, self.lose_the_majority]  # a short run has the first ones
        end = time.monotonic() + self.seconds
        while True:
            for kind in kinds:
                self.step_a_clock()
                time.sleep(self.source.uniform(0.3, 1.0))
                if time.monotonic() > end or self.count() > self.most_operations:
                    return
                kind()
            self.source.shuffle(kinds)

    def count(self) -> int:
        """How many operations were asked for so far."""
        for path in self.folder.glob("workers-*.jsonl"):
            read, lines = self.counted.get(path, (0, 0))
            with path.open("rb") as stream:
                stream.seek(read)
                text = stream.read()
            self.counted[path] = read + len(text), lines + text.count(b"\n")
        of_workers = sum(lines for _, lines in self.counted.values())
        return len(self.book.operations) + len(self.pipelines.history) + of_workers

    # ---- the whole

    def workers_have_started(self) -> bool:
        """Whether the children and their parent have opened their files. If the parent has died, a judge says why."""
        return len(list(self.folder.glob("holdings-*.jsonl"))) > WORKERS or self.workers.poll() is not None

    def run(self) -> Result:
        """Run the whole campaign."""
        began = time.monotonic()
        try:
            # On a busy machine, a short run could otherwise be over before they have imported their modules.
            wait_until(self.workers_have_started, "the forked workers have started")
            with self.load, self.pipelines:
                for thread in self.threads:
                    thread.start()
                self.disturb()
                self.over.set()  # keys may still need some time to expire
                self.cluster.leader()
                time.sleep(0.5)
                calm = time.monotonic_ns(), time.monotonic_ns() + int(CALM_S * 1e9)
                time.sleep(CALM_S)
                (self.folder / "over").touch()
            for thread in self.threads:
                thread.join(60)
            self.workers.wait(60)
        finally:
            self.over.set()
            self.workers.kill()
            self.workers.wait()
        if self.trouble:
            raise self.trouble[0]
        self.result.seconds = time.monotonic() - began
        self.judge(*calm)
        return self.result

    def judge(self, calm_from_ns: int, calm_to_ns: int) -> None:
        """Check everything, and add each fault to the result."""
        operations = self.result.operations
        operations["in members"] = len(self.book.operations)
        for path in sorted(self.folder.glob("workers-*.jsonl")):
            self.book.operations += read_history(path)
        operations["of forked workers"] = len(self.book.operations) - operations["in members"]
        operations["in pipelines"] = len(self.pipelines.history)
        operations["reads of expiring keys"] = sum(len(expiring.reads) for expiring in self.expiring_keys)
        for path in self.folder.glob("holdings-*.jsonl"):
            self.holdings += [Holding(*json.loads(line)) for line in path.read_text().splitlines()]
        operations["holdings of locks"] = len(self.holdings)
        found = [
            self.judge_workers(),
            self.judge_values(),
            judge_pipelines(self.pipelines.history),
            judge_holdings(self.holdings),
            judge_expiries(self.expiring_keys),
        ]
        idle_s = longest_idle_s(self.holdings, SHORT, calm_from_ns, calm_to_ns)
        if idle_s > TTL_S / 2:
            found.append(f"nobody had the lock {SHORT} for {idle_s:.1f} s, without a fault, though many wanted it")
        self.result.wrong = [one for one in found if one is not None]

    def judge_workers(self) -> str | None:
        """They end when they are told to, and have had no answer that makes no sense."""
        lines = (self.folder / "workers.log").read_text().splitlines()
        if self.workers.returncode == 0 and not lines:
            return None
        return "\n".join(
            [f"the forked workers ended with {self.workers.returncode}, and said:", *lines[:5], *lines[-10:]]
        )

    def judge_values(self) -> str | None:
        """Values, counters and keys that only one may have."""
        self.cluster.read_all(self.book)
        self.cluster.settle()
        self.book.close()
        return wrong_with(self.book.operations)


def run(folder: Path, *, operations: int, seconds: float, seed: int, reads: str = "lease") -> Result:
    """Run for this many operations, or for this long. `reads` is the members' setting."""
    with Cluster(folder, seed=seed, reads=reads, wall_clocks=True, lifetime_s=int(seconds) + 120) as cluster:
        cluster.leader()
        return Campaign(folder, cluster, operations=operations, seconds=seconds, seed=seed).run()
