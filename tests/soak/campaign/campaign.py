"""Combines faults against three member processes and several kinds of client, and checks every reply.

Leaders are killed, paused and restarted, sometimes together with a follower so that quorum is lost. Individual members'
wall clocks jump forwards and backwards by up to an hour. The workloads are:

- in-process reads, writes and increments, with timeouts shorter than an election and some asyncio cancellations;
- Redis pipelines;
- workers forked after `tenure.connect`, which contend for keys and locks (`workers.py`);
- keys with TTLs, which are polled until they expire.

The history must be linearizable, with no lost or duplicated writes and no rejected write taking effect. No lock may
have two holders or stay free while clients wait. Keys must expire on time, and the members' states must match.
An inconclusive linearizability check also counts as a failure.
"""

import contextlib
import json
import random
import sys
import time
from dataclasses import replace
from pathlib import Path
from typing import Any
lazy from collections.abc import Callable, Iterator

from tests.faults.checks import read_all, wrong_with
from tests.faults.clients import Book, Load
from tests.faults.pipelines import Pipelines, check_pipelines
from tests.faults.timing import SLOW_FAILOVER
from tests.harness.campaign import Campaign
from tests.harness.member_connection import NoAnswerError
from tests.harness.process_cluster import LIFETIME_S, ProcessCluster
from tests.harness.processes import PACKAGES, Process
from tests.harness.tree import ROOT
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Error, Wire
from tests.soak.campaign.checks import (
    LATE_S,
    MOST,
    ExpiringKey,
    Holding,
    check_expiries,
    check_holdings,
    longest_idle_s,
)
from tests.soak.campaign.workers import HOLD_S, LONG, SHORT, TTL_S

from tenure.sim.history import read_history

WORKERS = 4
OFFSETS_S = (-3600.0, -60.0, -3.0, 3.0, 15.0, 600.0, 3600.0)
CALM_S = 2.5  # fault-free period at the end
REDIS_LIMIT_S = 5.0
WRITES_BETWEEN_FAULTS = 100


class EveryFault(Campaign):
    """The combined campaign. `reads` sets `Config.reads`. All processes exit after `lifetime_s`."""

    def __init__(self, folder: Path, seed: int, *, reads: str = "lease", lifetime_s: int = LIFETIME_S) -> None:
        super().__init__(folder, seed)
        self.config, self.lifetime_s = replace(SLOW_FAILOVER, reads=reads), lifetime_s
        self.expiring_keys: list[ExpiringKey] = []
        self.holdings: list[Holding] = []
        self.counted: dict[Path, tuple[int, int]] = {}  # history file -> (bytes read, lines read)
        self.calm_ns = (0, 0)

    def start(self) -> None:
        enter, folder, seed = self.stack.enter_context, self.folder, self.seed
        self.cluster = enter(ProcessCluster(folder, config=self.config, wall_clocks=True, lifetime_s=self.lifetime_s))
        self.book = enter(contextlib.closing(Book(folder / "history.jsonl")))
        ports = list(self.cluster.redis_ports.values())
        arguments = [folder, ",".join(f"127.0.0.1:{port}" for port in ports), seed, WORKERS, self.lifetime_s]
        self.workers = enter(
            Process(
                [sys.executable, "-m", "tests.soak.campaign.workers", *arguments],
                log=folder / "workers.log",
                cwd=ROOT,
                env=self.cluster.environment | {"PYTHONPATH": f"{PACKAGES}:{ROOT}"},
            )
        )
        wait_until(self.workers_have_started, "the forked workers have started")
        self.load = enter(Load(self.cluster, self.book, clients=8, seed=seed, pause_s=0.0, keys_last_s=2.0))
        self.pipelines = enter(Pipelines(lambda: ports, clients=6, seed=seed))
        for at, work in enumerate([*[self.let_keys_end] * 4, *[self.hold_in_members] * 3]):
            self.in_background(work, random.Random(seed * 1000 + at))

    # ---- clients

    def let_keys_end(self, source: random.Random) -> None:
        """Repeatedly set a key with a TTL, and poll it until it should have expired."""
        while not self.over.is_set():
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
        """Send a command to a random member. Errors are returned, not raised."""
        try:
            with Wire(source.choice(list(self.cluster.redis_ports.values())), 2.0) as wire:
                reply = wire.call(*words)
        except (OSError, EOFError) as error:
            return error
        return RuntimeError(reply) if isinstance(reply, Error) else reply

    def hold_in_members(self, source: random.Random) -> None:
        """Hold a lock inside member processes, so that faults also hit the holder."""
        while not self.over.is_set():
            member = source.choice(self.cluster.members)
            seconds = source.choice(HOLD_S)
            try:
                with self.cluster.connect(member) as connection:
                    timeout = source.choice([0.5, 5.0])
                    answer = connection.ask(op="hold", key=LONG, ttl=TTL_S, timeout=timeout, seconds=seconds)
            except NoAnswerError:
                time.sleep(0.1)
                continue
            if answer["status"] == "ok":
                holder = f"member {member}"
                self.holdings.append(Holding(answer["took_ns"], answer["held_ns"], answer["out"], LONG, holder))

    # ---- faults

    def step_a_clock(self) -> None:
        """Skew one random member's wall clock and reset the others."""
        wrong = self.random.choice(self.cluster.members)
        for id, clock in self.cluster.clocks.items():
            clock.set(self.random.choice(OFFSETS_S) if id == wrong else 0.0)
        self.report.faults["steps of wall clocks"] += 1

    def leaders_killed(self) -> None:
        leader = self.cluster.leader_id()
        self.cluster.kill(leader)
        time.sleep(self.random.uniform(0.2, 3.0))
        self.cluster.start(leader)

    def leaders_frozen(self) -> None:
        leader = self.cluster.leader_id()
        self.cluster.freeze(leader)
        if self.random.random() < 0.8:  # usually wait for a new leader; sometimes resume sooner
            self.cluster.leader_id()
        time.sleep(self.random.uniform(0.2, 1.5))
        self.cluster.resume(leader)

    def leaders_restarted(self) -> None:
        leader = self.cluster.leader_id()
        self.cluster.stop(leader)
        self.cluster.start(leader)

    def majorities_lost(self) -> None:
        leader = self.cluster.leader_id()
        other = self.random.choice(self.cluster.others(leader))
        self.cluster.kill(leader)
        self.cluster.kill(other)
        time.sleep(self.random.choice([1.0, REDIS_LIMIT_S + 0.5]))
        self.cluster.start_all([leader, other])

    def faults(self) -> list[Callable[[], object]]:
        return [self.leaders_frozen, self.leaders_killed, self.leaders_restarted, self.majorities_lost]

    def recover(self) -> None:
        self.step_a_clock()
        self.load.wait_for_writes(self.random.randint(WRITES_BETWEEN_FAULTS, 3 * WRITES_BETWEEN_FAULTS))

    def count(self) -> int:
        """Return the number of operations issued so far."""
        for path in self.folder.glob("workers-*.jsonl"):
            read, lines = self.counted.get(path, (0, 0))
            with path.open("rb") as stream:
                stream.seek(read)
                text = stream.read()
            self.counted[path] = read + len(text), lines + text.count(b"\n")
        of_workers = sum(lines for _, lines in self.counted.values())
        return len(self.book.operations) + len(self.pipelines.history) + of_workers

    # ---- shutdown and checks

    def workers_have_started(self) -> bool:
        """Return whether all workers have opened their files, or their parent has died (reported later)."""
        return len(list(self.folder.glob("holdings-*.jsonl"))) > WORKERS or self.workers.poll() is not None

    def short_holdings(self) -> int:
        return sum(path.read_text().count(f'"{SHORT}"') for path in self.folder.glob("holdings-*.jsonl"))

    def finish(self) -> None:
        began_ns, goal = time.monotonic_ns(), self.short_holdings() + 10
        time.sleep(CALM_S)
        self.calm_ns = began_ns, time.monotonic_ns()
        wait_until(lambda: self.short_holdings() >= goal or self.workers.poll(), f"the lock {SHORT} changes hands")
        (self.folder / "over").touch()
        self.load.finish()
        self.pipelines.finish()
        self.workers.wait(HANG_S)

    def check(self) -> Iterator[str | None]:
        operations = self.report.operations
        operations["in members"] = len(self.book.operations)
        for path in sorted(self.folder.glob("workers-*.jsonl")):
            self.book.operations += read_history(path)
        operations["of forked workers"] = len(self.book.operations) - operations["in members"]
        operations["in pipelines"] = len(self.pipelines.history)
        operations["reads of expiring keys"] = sum(len(expiring.reads) for expiring in self.expiring_keys)
        for path in self.folder.glob("holdings-*.jsonl"):
            self.holdings += [Holding(*json.loads(line)) for line in path.read_text().splitlines()]
        operations["holdings of locks"] = len(self.holdings)
        yield self.check_workers()
        yield self.check_values()
        yield check_pipelines(self.pipelines.history)
        yield check_holdings(self.holdings)
        yield check_expiries(self.expiring_keys)
        if (idle_s := longest_idle_s(self.holdings, SHORT, *self.calm_ns)) > TTL_S / 2:
            self.report.slow.append(f"the lock {SHORT} was free for {idle_s:.1f} s without a fault, though many waited")

    def check_workers(self) -> str | None:
        """Check that the workers exited cleanly and logged nothing but lost locks."""
        lines = (self.folder / "workers.log").read_text().splitlines()
        lines = [line for line in lines if "was lost while in use" not in line]
        if self.workers.returncode == 0 and not lines:
            return None
        return "\n".join(
            [f"the forked workers ended with {self.workers.returncode}, and said:", *lines[:5], *lines[-10:]]
        )

    def check_values(self) -> str | None:
        """Check that the members converge and the history is linearizable."""
        read_all(self.cluster, self.book)
        self.cluster.converge()
        return wrong_with(self.book.operations)
