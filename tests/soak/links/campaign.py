"""Takes down, blackholes and throttles the links between three member processes, in one or both directions.

Extends `tests.soak.resets` with a client that writes large values, and two timing checks, reported in `Report.slow`.
A job pushed one second after a link closes, or ten seconds after it is blackholed, must reach a connected consumer.
A large value on a slow link must not cause an election.
"""

import dataclasses
import random
import select
import time
from typing import Any
lazy from collections.abc import Callable
lazy from pathlib import Path

from tests.harness.waiting import wait_until
from tests.harness.wire import Error, Wire, encode
from tests.soak.resets.campaign import BrokenConnections

MIB = 1 << 20
DIRECTIONS = ("to the leader", "from the leader", "both ways")
DELIVERY_S = 10.0
SLOW_BYTES_PER_S = 3 * MIB
SLOW_VALUE_BYTES = 8 * MIB  # takes more than two election timeouts


def pairs_of(direction: str, leader: int, *followers: int) -> list[tuple[int, int]]:
    to_leader = [(id, leader) for id in followers if direction != "from the leader"]
    return to_leader + [(leader, id) for id in followers if direction != "to the leader"]


class FaultyLinks(BrokenConnections):
    def __init__(self, folder: Path, seed: int, *, tls: bool = False, **options: Any) -> None:
        super().__init__(folder, seed, **options)
        if tls:
            self.config = dataclasses.replace(self.config, secret="the secret of a campaign on loopback only")

    def start(self) -> None:
        super().start()
        self.in_background(self.keep_connecting, self.write_large_value, random.Random(self.seed))

    def write_large_value(self, wire: Wire, source: random.Random) -> None:
        key, value = f"large/{next(self.numbers)}", source.randbytes(source.randint(MIB // 16, MIB))
        if not isinstance(wire.call("SET", key, value), Error):
            self.report.operations["large values"] += 1
            if not isinstance(found := wire.call("GET", key), Error) and found != value:
                self.report.wrong.append(f"{key} does not have the value that was acknowledged")
        wire.call("DEL", key)
        self.over.wait(1)

    # ---- faults

    def choose_link(self) -> tuple[int, int]:
        """Return the leader and a random follower, preferring one that runs an older build."""
        followers = self.cluster.follower_ids()
        (leader,) = self.cluster.others(*followers)
        return leader, self.random.choice([*followers, *(id for id in followers if id in self.former)])

    def push_job_after(
        self, fault: Callable[..., None], wait_s: float, direction: str, leader: int, follower: int
    ) -> None:
        """Check job delivery during a fault. The follower's consumer disconnects if its link to the leader is cut."""
        key, ports = f"awaited/{next(self.numbers)}", self.cluster.redis_ports
        with Wire(ports[follower]) as first, Wire(ports[leader]) as second, Wire(ports[leader]) as producer:
            present = [first, second]
            for consumer in present:
                consumer.send(encode("BRPOP", key, 0))
                time.sleep(0.2)
            fault(*pairs_of(direction, leader, follower))
            if direction != "from the leader":
                present.pop(0).close()
            time.sleep(wait_s)
            if producer.call("RPUSH", key, "job") != 1 or leader in self.former:
                return
            ready = select.select([one.socket for one in present], [], [], DELIVERY_S)[0]
            if [key.encode(), b"job"] in [one.reply() for one in present if one.socket in ready]:
                self.report.operations["jobs delivered during a fault"] += 1
            else:
                self.report.slow.append(f"no consumer got the job {wait_s:g} s after {fault.__name__}, {direction}")

    def down(self, direction: str) -> None:
        self.push_job_after(self.cluster.network.take_down, 1.0, direction, *self.choose_link())
        self.cluster.network.bring_up()

    def silent(self, direction: str) -> None:
        leader, follower = self.choose_link()
        self.push_job_after(self.cluster.network.silence, 10.0, direction, leader, follower)
        if self.former.keys() & {leader, follower}:  # automatic reconnection may need the new build on both ends
            self.cluster.network.drop(*pairs_of(direction, leader, follower))
        with Wire(self.cluster.redis_ports[follower]) as wire:
            wait_until(lambda: not isinstance(wire.call("SET", "serves", 1), Error), "the follower serves again")

    def slow(self, direction: str) -> None:
        """Throttle both followers' links, since one fast follower would preserve the quorum."""
        leader, follower = self.choose_link()
        links = [
            self.cluster.network.directions[pair] for pair in pairs_of(direction, leader, *self.cluster.others(leader))
        ]
        term = self.cluster.state(leader).term
        for link in links:
            link.bytes_per_s = SLOW_BYTES_PER_S
        with Wire(self.cluster.redis_ports[leader if direction == "from the leader" else follower]) as wire:
            wire.call("SET", "slow", bytes(SLOW_VALUE_BYTES))  # this command may time out
            for link in links:
                link.hurry()
            wire.call("DEL", "slow")
        if self.cluster.state(self.cluster.leader_id()).term != term and not self.former:
            self.report.slow.append(f"a large value caused an election on links that were slow {direction}")

    def faults(self) -> list[Callable[[], object]]:
        def named(kind: Callable[[str], None], direction: str) -> Callable[[], None]:
            def fault() -> None:
                kind(direction)

            fault.__name__ = f"{kind.__name__} {direction}"
            return fault

        kinds = (self.down, self.silent, self.slow)
        return [one for way in DIRECTIONS for one in (*(named(kind, way) for kind in kinds), self.leaders_changed)]
