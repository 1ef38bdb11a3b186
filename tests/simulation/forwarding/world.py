"""A seeded simulation of three hosts, their connections, and a log that stands in for Raft.

Like TCP, a connection delivers a prefix of what was sent, in order, and the sender may notice a reset late. A deposed
leader may keep evaluating commands for a while, but its proposals never commit.
"""

import itertools
import random
from collections import Counter, deque
from dataclasses import dataclass, field

from tenure._dev.forwarding.host import Host, set_time
from tenure._store.machine import KeyValueMachine

IDS = (1, 2, 3)
MS = 1_000_000
GREETING = object()


@dataclass
class Connection:
    """A one-way connection between members."""

    is_open: bool = False  # as its sender sees it
    is_broken: bool = False
    frames: deque = field(default_factory=deque)  # (kind, bytes), GREETING, or a callback to run on arrival
    numbers: dict = field(default_factory=dict)  # request numbers sent since connecting, for the checker
    notices: list = field(default_factory=list)  # undelivered callbacks


class World:
    """The simulated cluster. Calls `on_` hooks on append, commit, send and restart."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.now_ms = 1_000_000
        set_time(self.now_ms * MS)
        self.hosts = {id: self.new_host(id) for id in IDS}
        self.connections = {pair: Connection() for pair in itertools.permutations(IDS, 2)}
        self.full: set[tuple[int, int]] = set()
        self.log: list[tuple[int, bytes]] = []
        self.commit = self.first_index = self.term = self.leader = 0
        self.known_term = dict.fromkeys(IDS, 0)
        self.faults: Counter[str] = Counter()
        self.on_entry = self.on_commit = self.on_frame = self.on_restart = lambda *_: None
        self.elect()

    def new_host(self, id: int) -> Host:
        return Host(id, self.random.getrandbits(64), KeyValueMachine())

    def pair(self) -> tuple[int, int]:
        """Pick a connection. Prefer the leader's, since only they carry commands."""
        pairs = [pair for pair in self.connections if self.leader in pair or self.random.random() < 0.2]
        return self.random.choice(pairs)

    # ---------------------------------------------------------------------------------------------------- connections

    def send_frames(self, sender: int) -> None:
        for receiver, kind, frame in self.hosts[sender].take_frames():
            self.on_frame(connection := self.connections[sender, receiver], kind, frame)
            if not connection.is_broken:
                connection.frames.append((kind, frame))

    def deliver(self, sender: int, receiver: int, count: int) -> None:
        connection = self.connections[sender, receiver]
        for _ in range(min(count, len(connection.frames))):
            frame = connection.frames.popleft()
            if frame is GREETING:
                self.hosts[receiver].greeted_by(sender)
            elif callable(frame):
                frame()
            else:
                self.hosts[receiver].deliver(sender, *frame)

    def notify(self, sender: int, receiver: int, function) -> None:
        """Call `function` once everything sent so far has arrived, possibly after a reconnect."""
        self.connections[sender, receiver].notices.append(function)

    def send_notices(self, sender: int) -> None:
        for receiver in set(IDS) - {sender}:
            connection = self.connections[sender, receiver]
            if connection.is_open and not connection.is_broken and (sender, receiver) not in self.full:
                connection.frames.extend(connection.notices)
                connection.notices.clear()

    def reset(self, sender: int, receiver: int) -> None:
        connection = self.connections[sender, receiver]
        connection.is_broken = True
        self.lose_frames(connection, self.random.randint(0, len(connection.frames)))

    def lose_frames(self, connection: Connection, kept: int) -> None:
        while len(connection.frames) > kept:
            if callable(frame := connection.frames.pop()):
                connection.notices.append(frame)

    def mend(self, sender: int, receiver: int) -> None:
        """Advance the reconnection by one step."""
        connection = self.connections[sender, receiver]
        self.full -= {(sender, receiver)}
        if connection.is_broken or not connection.is_open:
            connection.is_open, connection.is_broken = not connection.is_open and not connection.is_broken, False
            if connection.is_open:
                self.lose_frames(connection, 0)
                connection.numbers.clear()
                connection.frames.append(GREETING)
        self.hosts[sender].set_link(receiver, connected=connection.is_open)

    def fill_queue(self, sender: int, receiver: int) -> None:
        """Simulate a full queue: drop frames but stay connected."""
        self.full |= {(sender, receiver)}
        self.hosts[sender].set_link(receiver, connected=self.connections[sender, receiver].is_open, is_full=True)

    # ------------------------------------------------------------------------------------------------------ consensus

    def elect(self) -> None:
        """Elect a leader, which keeps a random prefix of the uncommitted entries."""
        if self.leader:
            self.hosts[self.leader].set_lease(False)
        del self.log[self.random.randint(self.commit, len(self.log)) :]
        self.term += 1
        self.leader = self.random.choice(IDS)
        self.hosts[self.leader].follow(self.term, 0)  # spend at least one step as a candidate
        self.hosts[self.leader].step()
        self.log.append((self.term, b""))
        self.first_index = len(self.log)
        self.known_term[self.leader] = self.term
        self.hosts[self.leader].lead(self.term, self.first_index)

    def catch_up(self, id: int, count: int = 1 << 30) -> None:
        host = self.hosts[id]
        if self.known_term[id] != self.term:
            self.known_term[id] = self.term
            host.follow(self.term, self.leader)
        for term, entry in self.log[host.applied : min(self.commit, host.applied + count)]:
            host.apply(term, entry)

    def commit_some(self, count: int) -> None:
        last = min(len(self.log), max(self.commit + count, self.first_index))
        for _, entry in self.log[self.commit : last]:
            self.on_commit(entry)
        self.commit = last

    def restart(self, id: int) -> None:
        self.on_restart(id)
        self.hosts[id], self.known_term[id] = self.new_host(id), 0
        for other in set(IDS) - {id}:
            self.reset(other, id)
            self.lose_frames(self.connections[other, id], 0)
            self.connections[id, other] = Connection(frames=self.connections[id, other].frames)
        if id == self.leader:
            self.elect()

    # ----------------------------------------------------------------------------------------------------------- time

    def run_host(self, id: int) -> None:
        host = self.hosts[id]
        host.tick()
        host.step()
        for entry in host.take_entries():
            if id == self.leader:
                self.log.append((self.term, entry))
                self.on_entry(entry)
        self.send_frames(id)
        self.send_notices(id)

    def pass_time(self, ms: int) -> None:
        self.now_ms += ms
        set_time(self.now_ms * MS)

    def draw_fault(self) -> None:
        leader = self.hosts[self.leader]
        faults = {
            "resets": (10, lambda: self.reset(*self.pair())),
            "full queues": (2, lambda: self.fill_queue(*self.pair())),
            "cancellations": (3, lambda: leader.cancel_copies(self.random.choice(IDS))),
            "elections": (2, self.elect),
            "restarts": (0.5, lambda: self.restart(self.random.choice(IDS))),
            "lost leases": (3, lambda: leader.set_lease(False)),
            "attempted transfers": (1, lambda: leader.set_transferee(self.leader % len(IDS) + 1)),
        }
        (name,) = self.random.choices(list(faults), [weight for weight, _ in faults.values()])
        self.faults[name] += 1
        faults[name][1]()

    def stormy_step(self) -> None:
        """Run one step with random faults and delays."""
        chance = self.random.random
        self.pass_time(self.random.choice((0, 0, 1, 1, 2, 10)))
        if chance() < 0.06:
            self.draw_fault()
        for pair in self.connections:
            if chance() < 0.4:
                self.deliver(*pair, self.random.choice((1, 2, 100)))
            if chance() < 0.1:
                self.mend(*pair)
        leader = self.hosts[self.leader]
        if chance() < 0.4:
            self.commit_some(self.random.choice((1, 100)))
        if chance() < 0.15:
            leader.confirm_reads()
        if chance() < 0.1:
            leader.set_lease(True)
            leader.set_transferee(0)
        for id in IDS:
            if chance() < (0.5 if self.known_term[id] == self.term else 0.05):
                self.catch_up(id, self.random.choice((1, 100)))
            if chance() < 0.7:
                self.run_host(id)

    def calm_step(self, ms: int) -> None:
        """Run one step without faults or delays."""
        self.pass_time(ms)
        leader = self.hosts[self.leader]
        leader.set_lease(True)
        leader.set_transferee(0)
        leader.confirm_reads()
        self.commit_some(1 << 30)
        for pair in self.connections:
            self.mend(*pair)
            self.deliver(*pair, 1 << 30)
        for id in IDS:
            self.catch_up(id)
            self.run_host(id)
