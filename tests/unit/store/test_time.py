"""S10: once a client has seen a key expire, it never reappears, despite clock skew and leader changes."""

import random
from dataclasses import dataclass, field

import pytest

from tenure._store.store_driver import StoreDriver

NOW = 1_000_000


class Member:
    def __init__(self, clock_ms: int) -> None:
        self.store = StoreDriver()
        self.machine = self.store.machine()
        self.clock_ms = clock_ms
        self.applied = 0


@dataclass
class Entry:
    term: int
    content: bytes
    written: list[tuple[bytes, bytes]]


@dataclass
class Answer:
    """A reply that can be sent once `index` is committed."""

    index: int
    key: bytes
    value: bytes | None
    gone: set[bytes] = field(default_factory=set)  # earlier values that this reply shows to be gone


class Group:
    """Members that share one log, with random commits, elections and clocks.

    Each value is written once. `gone` holds the values that a client has seen disappear.
    """

    KEYS = (b"a", b"b")

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.members = [Member(NOW + self.rng.randrange(-300, 300)) for _ in range(3)]
        self.log: list[Entry] = []
        self.committed = 0
        self.term = 0
        self.values = 0
        self.gone: set[bytes] = set()
        self.ended = 0
        self.waiting: list[Answer] = []
        self.leader = self.members[0]
        self.elect()

    def elect(self) -> None:
        """Elect a leader. Uncommitted writes may be lost, and get no reply."""
        del self.log[self.rng.randrange(self.committed, len(self.log) + 1) :]
        self.committed = len(self.log)
        self.waiting.clear()
        self.leader.store.follow()
        self.term += 1
        self.leader = self.rng.choice(self.members)
        self.apply(self.leader)
        self.leader.store.lead(self.term, self.committed)

    def apply(self, member: Member) -> None:
        for entry in self.log[member.applied : self.committed]:
            member.applied += 1
            assert member.store.apply(member.applied, entry.term, entry.content) == 0

    def commit(self, index: int) -> None:
        self.committed = max(self.committed, index)
        self.apply(self.leader)
        while self.waiting and self.waiting[0].index <= self.committed:
            self.gone |= self.waiting.pop(0).gone

    def written(self, key: bytes, index: int) -> set[bytes]:
        return {value for entry in self.log[:index] for name, value in entry.written if name == key}

    def evaluate(self, key: bytes, *, write: bool) -> Answer:
        """Read a key, and maybe write it, as SET with GET does."""
        store, value, written = self.leader.store, b"", []
        store.begin_atomic_write(self.leader.clock_ms)
        found = store.live(0, key)
        assert found not in self.gone, "a request has found what had ended"
        if write:
            self.values += 1
            value = b"value %d" % self.values
            store.string(0, key, value, store_time(self.leader) + self.rng.randrange(1, 60))
            written = [(key, value)]
        earlier = self.written(key, len(self.log)) - {found}
        entry = store.entry()
        if entry is not None:
            self.log.append(Entry(self.term, entry, written))
            store.logged(len(self.log))
        self.waiting.append(Answer(len(self.log), key, found, earlier))
        return self.waiting[-1]

    def read(self) -> None:
        """Read locally on a random member, after a fence."""
        member, key = self.rng.choice([self.leader, *self.members]), self.rng.choice(self.KEYS)
        self.apply(member)
        value = member.machine.get(key, True)
        item = member.store.committed().get((0, key))
        if value is not None and item is not None and item[1] <= member.clock_ms:
            answer = self.evaluate(key, write=False)  # expired only by the local clock, so ask the leader
            self.commit(len(self.log))
            value = answer.value
        assert value not in self.gone, "a read has shown what had ended"
        self.gone |= self.written(key, self.committed) - {value}
        self.ended += value is None and item is not None

    def step(self) -> None:
        roll = self.rng.random()
        if roll < 0.3:
            self.evaluate(self.rng.choice(self.KEYS), write=roll < 0.2)
        elif roll < 0.65:
            self.read()
        elif roll < 0.72:
            self.commit(self.rng.randrange(self.committed, len(self.log) + 1))
        elif roll < 0.96:
            self.rng.choice([self.leader, *self.members]).clock_ms += self.rng.choice([1, 5, 20, 40, 40, 80, -30, -90])
        else:
            self.elect()


def store_time(member: Member) -> int:
    return max(member.clock_ms, member.machine.time_ms)


@pytest.mark.long(keep=2)
@pytest.mark.system(keep=1)
@pytest.mark.parametrize("seed", range(4))
def test_expired_key_never_reappears_despite_clock_skew_and_failover(seed):
    ended = 0
    for part in range(100):
        group = Group(100 * seed + part)
        for _ in range(150):
            group.step()
        ended += group.ended
    assert ended > 150
