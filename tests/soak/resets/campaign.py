"""Drops data and resets connections between three member processes, under pipelines and a job queue.

Leadership is transferred and leaders are killed. The pipelines' history must be linearizable and preserve each
connection's order. Each job must be in exactly one list. A worker that was blocked during a reset and has since
disconnected must not consume a job.
"""

import contextlib
import itertools
import random
import time
from collections import Counter
lazy from collections.abc import Callable, Iterator, Mapping
lazy from pathlib import Path

from tests.faults.pipelines import REFUSED, Pipelines, check_pipelines
from tests.faults.timing import SLOW_FAILOVER
from tests.harness.campaign import Campaign
from tests.harness.process_cluster import LIFETIME_S, ProcessCluster
from tests.harness.waiting import wait_until
from tests.harness.wire import Error, Wire, encode

PAUSE_S = 0.01


class BrokenConnections(Campaign):
    """The connection reset campaign. Members in `former` run older builds and serve only the job queue."""

    config = SLOW_FAILOVER

    def __init__(
        self, folder: Path, seed: int, *, former: Mapping[int, Path] | None = None, lifetime_s: int = LIFETIME_S
    ) -> None:
        super().__init__(folder, seed)
        self.former, self.lifetime_s = dict(former or {}), lifetime_s
        self.numbers = itertools.count()
        self.jobs: dict[bytes, set[int]] = {}  # job -> allowed numbers of stored copies
        self.received: dict[str, list[bytes]] = {}  # worker's list -> jobs received
        self.interrupted: set[str] = set()  # lists of workers whose last command got no reply

    def start(self) -> None:
        cluster = ProcessCluster(self.folder, config=self.config, network="proxy", lifetime_s=self.lifetime_s)
        cluster.packages |= self.former
        self.cluster = self.stack.enter_context(cluster)
        self.current = [id for id in cluster.members if id not in self.former]
        ports = [cluster.redis_ports[id] for id in self.current]
        self.pipelines = self.stack.enter_context(Pipelines(lambda: ports, clients=4, seed=self.seed))
        for at, work in enumerate([self.produce, self.produce, *[self.consume] * 3]):
            self.in_background(self.keep_connecting, work, random.Random(self.seed * 1000 + at))

    # ---- clients

    def keep_connecting(self, work: Callable[[Wire, random.Random], None], source: random.Random) -> None:
        while not self.over.wait(PAUSE_S):
            port = source.choice(list(self.cluster.redis_ports.values()))
            with contextlib.suppress(OSError, EOFError), Wire(port) as wire:
                work(wire, source)

    def produce(self, wire: Wire, source: random.Random) -> None:
        for _ in range(source.randint(1, 50)):
            job = b"job %d" % next(self.numbers)
            self.jobs[job] = {0, 1}
            reply = wire.call("RPUSH", "jobs", job)
            if not isinstance(reply, Error) or reply.startswith(REFUSED):
                self.jobs[job] = {int(not isinstance(reply, Error))}
            if self.over.wait(PAUSE_S):
                return

    def consume(self, wire: Wire, source: random.Random) -> None:
        own = f"taken/{next(self.numbers)}"
        self.received[own] = []
        self.interrupted.add(own)
        for _ in range(source.randint(1, 50)):
            reply = wire.call("BLMOVE", "jobs", own, "LEFT", "RIGHT", 0.2)
            if isinstance(reply, Error):
                return
            self.received[own] += [reply] if reply else []
            if self.over.is_set():
                break
        self.interrupted.remove(own)

    # ---- faults

    def lose_and_reset(self, *, commands: bool, answers: bool) -> None:
        """Drop data and reset a link while a worker is blocked on the follower, then disconnect the worker."""
        leader, network = self.cluster.leader_id(), self.cluster.network
        follower = self.random.choice(self.cluster.others(leader))
        pairs = [(follower, leader)] * commands + [(leader, follower)] * answers
        key = f"abandoned/{next(self.numbers)}"
        with Wire(self.cluster.redis_ports[follower]) as wire, Wire(self.cluster.redis_ports[follower]) as worker:
            id = worker.call("CLIENT", "ID")
            worker.send(encode("BRPOP", key, 0))
            network.cut(*pairs)
            time.sleep(self.random.choice([0.0, 0.02, 0.1]))
            network.drop(*pairs)
            network.heal()
            self.recover()
            worker.close()
            wait_until(lambda: not wire.call("CLIENT", "LIST", "ID", id), "the follower misses its worker")
            # Older leaders keep the blocked command if its cancellation is lost, so skip this check for them.
            if wire.call("RPUSH", key, "job") == 1 and wire.call("LLEN", key) == 0 and not self.former:
                self.report.wrong.append(f"a job in {key} was popped for a worker that had left")

    def lost_commands(self) -> None:
        self.lose_and_reset(commands=True, answers=False)

    def lost_answers(self) -> None:
        self.lose_and_reset(commands=False, answers=True)

    def losses_both_ways(self) -> None:
        self.lose_and_reset(commands=True, answers=True)

    def leaders_changed(self) -> None:
        self.cluster.lead_with(self.cluster.leader_id() % len(self.cluster.members) + 1)

    def leaders_killed(self) -> None:
        leader = self.cluster.leader_id()
        self.cluster.kill(leader)
        self.cluster.leader_id()
        self.cluster.start(leader)

    def faults(self) -> list[Callable[[], object]]:
        resets = [self.lost_commands, self.lost_answers, self.losses_both_ways, self.leaders_changed]
        return [*resets * len(self.cluster.members), self.leaders_killed]

    def recover(self) -> None:
        goal = self.jobs_received() + 10
        self.pipelines.wait_for_answers(100)
        wait_until(lambda: self.jobs_received() >= goal, "workers receive jobs")

    def jobs_received(self) -> int:
        return sum(map(len, list(self.received.values())))

    def count(self) -> int:
        return len(self.pipelines.history) + len(self.jobs)

    def finish(self) -> None:
        self.pipelines.finish()

    def check(self) -> Iterator[str | None]:
        self.report.operations.update({"in pipelines": len(self.pipelines.history), "jobs": len(self.jobs)})
        yield check_pipelines(self.pipelines.history)
        lists = wait_until(self.read_lists, "the lists are read")
        stored = Counter(itertools.chain(*lists.values()))
        for job, allowed in self.jobs.items():
            if stored[job] not in allowed:
                yield f"{job!r} is stored {stored[job]} times"
        for own, received in self.received.items():
            if lists[own] != received and not (own in self.interrupted and lists[own][:-1] == received):
                yield f"{own} has {lists[own][-3:]} at its end, and its worker received {received[-3:]}"
        self.cluster.converge()

    def read_lists(self) -> dict[str, list[bytes]] | None:
        """Read all lists atomically. Returns None if there is no leader."""
        keys = ["jobs", *self.received]
        with Wire(self.cluster.redis_ports[self.cluster.leader_id()]) as wire:
            wire.send(encode("MULTI") + b"".join(encode("LRANGE", key, 0, -1) for key in keys) + encode("EXEC"))
            *_, lists = (wire.reply() for _ in range(len(keys) + 2))
        return dict(zip(keys, lists, strict=True)) if isinstance(lists, list) else None
