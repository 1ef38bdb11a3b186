"""Tests for transaction conflict detection and writes in a single-member group."""

import random

import pytest

from tenure._api.codec_python import TRANSACTION_EXTENDED
from tenure._redis.codec import encode as command
from tenure._store.machine import KeyValueMachine
from tenure._store.store_driver import HostDriver, StoreDriver
from tenure._store.transaction import CHANGED, DONE, FULL, NOT_HELD, decode, encode
from tenure._store.views.held_state import Snapshot

FIRST_MS = 1_700_000_000_000


class Group:
    """A machine and its host. `write` acts as another client."""

    def __init__(self, machine: KeyValueMachine | None = None) -> None:
        self.machine = machine or KeyValueMachine()
        self.host = HostDriver(self.machine)

    def write(self, *words: bytes, wall_ms: int = FIRST_MS) -> None:
        self.host.propose(command(words), wall_ms)

    def try_commit(self, then, keys=(), ranges=(), writes=None, *, wall_ms=FIRST_MS) -> tuple[int, int]:
        """The answer to a transaction that has read `keys` and `ranges` in the state `then`."""
        seen = {key: then.get(key) is not None for key in keys}
        counted = [(first, end, then.count_live(first, end)) for first, end in ranges]
        return decode(self.host.propose(encode(0, then.version, seen, counted, writes or {}), wall_ms))


@pytest.fixture
def group():
    return Group()


def test_transaction_commits_if_its_reads_are_unchanged(group):
    group.write(b"MSET", b"a", b"1", b"b", b"2")
    then = group.machine.hold()
    said, version = group.try_commit(then, keys=[b"a", b"none"], writes={b"b": None, b"c": (b"3", 0)})
    assert (said, version) == (DONE, group.machine.version)
    assert group.machine.get_many([b"a", b"b", b"c"]) == [b"1", None, b"3"]
    assert (then.get(b"b"), then.get(b"c")) == (b"2", None)


@pytest.mark.parametrize(
    ("change", "conflicts"),
    [
        ((b"SET", b"b", b"2"), True),  # same value, but a new version
        ((b"DEL", b"b"), True),
        ((b"SET", b"none", b"1"), True),
        ((b"PEXPIRE", b"b", b"100000"), True),
        ((b"SET", b"a", b"2"), False),
        ((b"RPUSH", b"list", b"2"), False),
    ],
)
def test_transaction_conflicts_only_if_a_key_it_read_changed(group, change, conflicts):
    group.write(b"MSET", b"a", b"1", b"b", b"2")
    then = group.machine.hold()
    group.write(*change)
    said, which = group.try_commit(then, keys=[b"b", b"none"], writes={b"written": (b"", 0)})
    assert said == (CHANGED if conflicts else DONE)
    if conflicts:
        assert which == (1 if change[1] == b"none" else 0)
    assert (group.machine.get(b"written") is None) == conflicts


def versions(machine: KeyValueMachine, then: Snapshot) -> dict[bytes, bytes]:
    """Return all values. Each write is unique, so values stand in for versions."""
    return dict(then.page(b"", None, False, 100_000)[0])


@pytest.mark.system(keep=2)
@pytest.mark.parametrize("seed", range(6))
def test_range_read_conflicts_exactly_when_a_key_in_it_changed(group, seed):
    rng = random.Random(seed)
    keys = [b"%05d" % number for number in range(400 if seed % 2 else 4000)]
    for begin in range(0, len(keys), 500):
        group.write(b"MSET", *(word for key in keys[begin : begin + 500] for word in (key, b"first")))
    outcomes = set()
    for turn in range(150):
        then = group.machine.hold()
        before = versions(group.machine, then)
        for number in range(rng.randrange(4)):
            key = rng.choice(keys)
            group.write(b"DEL", key) if rng.random() < 0.5 else group.write(b"SET", key, b"%d.%d" % (turn, number))
        after = versions(group.machine, group.machine.hold())
        low = rng.choice(keys)
        high = rng.choice([None, low, low + b"\0", rng.choice(keys), b"%05d" % (int(low) + rng.randrange(2000))])

        def part(state, low=low, high=high):
            return {key: one for key, one in state.items() if low <= key and (high is None or key < high)}

        said, _ = group.try_commit(then, ranges=[(low, high)])
        assert said == (DONE if part(before) == part(after) else CHANGED), (turn, low, high)
        outcomes.add(said)
    assert outcomes == {DONE, CHANGED}


def test_key_expiry_conflicts_with_an_earlier_range_read(group):
    group.write(b"SET", b"short", b"1", b"PX", b"1000")
    then = group.machine.hold()
    assert group.try_commit(then, ranges=[(b"", None)], wall_ms=FIRST_MS + 999)[0] == DONE
    assert group.try_commit(then, keys=[b"short"], wall_ms=FIRST_MS + 999)[0] == DONE
    assert group.try_commit(then, ranges=[(b"", None)], wall_ms=FIRST_MS + 1000)[0] == CHANGED
    assert group.machine.get(b"short") is None
    assert group.try_commit(group.machine.hold(), ranges=[(b"", None)], wall_ms=FIRST_MS + 1000)[0] == DONE


def test_ttl_starts_at_commit_time(group):
    assert group.try_commit(group.machine.hold(), writes={b"k": (b"v", 500)})[0] == DONE
    group.write(b"SET", b"other", b"", wall_ms=FIRST_MS + 499)
    assert group.machine.hold().get(b"k") == b"v"
    group.write(b"EXISTS", b"k", wall_ms=FIRST_MS + 500)
    assert group.machine.hold().get(b"k") is None


def test_range_read_older_than_a_loaded_snapshot_always_conflicts(group):
    """Nodes loaded from a dump do not record when they last changed."""
    source = StoreDriver()
    source.lead(1, 0)
    for number in range(100):
        source.begin_atomic_write()
        source.string(0, b"%03d" % (number * 37 % 100), b"")
    entry = source.entry()
    source.logged(1)
    source.apply(1, 1, entry)
    loaded = StoreDriver()
    loaded.load(source.dump())
    group = Group(loaded.machine())
    assert decode(group.host.propose(encode(0, 99, {}, [(b"", None, 100)], {})))[0] == CHANGED
    assert decode(group.host.propose(encode(0, 100, {}, [(b"", None, 100)], {})))[0] == DONE


def test_transaction_on_a_full_store_writes_nothing():
    group = Group(StoreDriver(limit=1).machine())
    said, _ = group.try_commit(group.machine.hold(), writes={b"a": (b"1", 0), b"b": (b"2", 0)})
    assert said == FULL
    assert group.machine.version == 0


def test_malformed_transaction_requests_are_handled_safely(group):
    group.write(b"MSET", b"a", b"1", b"b", b"2")
    then = group.machine.hold()
    whole = encode(0, then.version, {b"a": True}, [(b"", None, 2)], {b"c": (b"3", 7), b"a": None, b"d": (b"4", 0)})
    rng = random.Random(5)
    digest = group.machine.state_hash
    for end in range(1, len(whole)):
        with pytest.raises(ValueError, match="evaluating"):
            group.host.propose(whole[:end])
    assert group.machine.state_hash == digest
    for _ in range(2000):
        damaged = bytearray(whole)
        for _ in range(rng.randrange(1, 4)):
            damaged[rng.randrange(1, len(damaged))] = rng.randrange(256)
        try:
            answer = group.host.propose(bytes(damaged))
        except ValueError:
            continue
        requires_locks = damaged[1] & TRANSACTION_EXTENDED  # the damage can set this flag
        assert decode(answer)[0] in {DONE, CHANGED, FULL, *([NOT_HELD] if requires_locks else [])}


def test_snapshot_paginates_in_both_directions(group):
    group.write(b"MSET", *(word for number in range(100) for word in (b"k%02d" % number, b"%d" % number)))
    group.write(b"RPUSH", b"k50list", b"x")
    then = group.machine.hold()
    group.write(b"FLUSHALL")
    everything = [(b"k%02d" % number, b"%d" % number) for number in range(100)]
    for backwards in (False, True):
        first, end, found = b"k1", b"k9", []
        while True:
            page, more = then.page(first, end, backwards, 7)
            found += page
            if more is None:
                break
            first, end = (first, more) if backwards else (more, end)
        wanted = [pair for pair in everything if b"k1" <= pair[0] < b"k9"]
        assert found == (wanted[::-1] if backwards else wanted)
    assert then.page(b"k99", None) == ([(b"k99", b"99")], None)
    assert then.page(b"", None, True, 1) == ([(b"k99", b"99")], b"k98\0")
    assert group.machine.hold().page(b"", None) == ([], None)


@pytest.mark.parametrize("is_refused", [False, True])
def test_request_that_overfills_the_entry_is_undone_unless_it_has_rolled_itself_back(is_refused):
    """After a rollback, later changes overwrite the saved state in place, so that it cannot be restored again."""
    machine = KeyValueMachine()
    host = HostDriver(machine)
    host.set_limit(1000)
    for key in (b"a", b"b"):
        host.evaluate(command((b"SET", key, bytes(600))))
    reply = host.evaluate(command((b"MSET", b"c", b"1", b"d", bytes(2000 if is_refused else 1))))
    assert reply.startswith(b"-") == is_refused
    assert host.undo_request() != is_refused
    host.commit()
    assert [machine.get(key) is not None for key in (b"a", b"b", b"c", b"d")] == [True, True, False, False]
