"""A store pins states for readers without a copy, within bounds, and never refuses a write because of them."""

import pytest

from tenure._api import pins
from tenure._api.codec import pin as hold
from tenure._api.commands import outcome
from tenure._redis.codec import encode
from tenure._store import transaction
from tenure._store.host_driver import HostDriver
from tenure._store.machine import KeyValueMachine
from tenure._store.usage import evicted_keys_of, lasting_bytes_of, memory_of, pins_of
from tenure.config import EVICTION_POLICIES
from tenure.errors import Conflict, StoreFull

NOW_MS = 2_000_000_000_000
LIMIT = 8 << 20
VALUE_BYTES = 16 << 10
MAX_PINS = 256


class Member:
    def __init__(self, *limit):
        self.machine, self.now_ms = KeyValueMachine(), NOW_MS
        self.host = HostDriver(self.machine)
        if limit:
            self.host.limit(*limit)

    def __call__(self, *words):
        reply = outcome(self.host.propose(encode(words), self.now_ms))
        for _ in range(3):  # the next passes of a member's loop
            self.host.commit()
        return reply

    def rewrite(self, count, fill=b"a"):
        for number in range(count):
            self(b"SET", b"%d" % number, fill * VALUE_BYTES)

    def fill(self, share):
        """Store keys up to a share of the limit, and return their number."""
        count = 0
        while memory_of(self.machine)[0] < share * LIMIT:
            self(b"SET", b"%d" % count, bytes(VALUE_BYTES))
            count += 1
        return count


class Reader:
    """Reads as a worker without a mapping does, whose requests are all evaluated."""

    def __init__(self, member, durations=pins.SNAPSHOT):
        self._member, self._durations = member, durations
        self._pin, self._version, self._keys = pins.Pin(pins.PIN_ON_LEADER), 0, {}

    def request(self, key):
        read_set = transaction.encode(0, self._version, self._keys, [], {})
        return encode(self._pin.command(b"TENURE.LOOK", read_set, [key], self._durations))

    def accept(self, key, reply):
        (value,), self._version, time_ms, self.outcome = outcome(reply)
        if self._pin.accept(time_ms, self.outcome):
            self._keys[key] = value is not None
        return value

    def get(self, key):
        return self.accept(key, self._member.host.propose(self.request(key), self._member.now_ms))


def test_reader_keeps_its_state_and_shares_it_with_others_of_that_version():
    (member := Member())(b"MSET", b"a", b"1", b"b", b"1")
    readers = [Reader(member), Reader(member)]
    assert [reader.get(b"a") for reader in readers] == [b"1", b"1"]
    member(b"FLUSHALL")
    assert [reader.get(b"b") for reader in readers] == [b"1", b"1"]
    assert (Reader(member).get(b"b"), pins_of(member.machine)) == (None, (2, 0))


def test_first_read_never_misses_a_write_that_is_not_published_yet():
    reader = Reader(member := Member())
    member.host.evaluate(encode([b"SET", b"k", b"new"]), NOW_MS)
    assert (reader.get(b"k"), reader.outcome) == (b"new", pins.ASK_AGAIN)
    member.host.evaluate(encode([b"SET", b"k", b"newer"]), NOW_MS)
    assert (reader.get(b"k"), reader.outcome) == (b"new", pins.KEPT)


def test_keys_expire_for_a_reader_only_until_its_first_read():
    (member := Member())(b"SET", b"k", b"v", b"PX", b"100")
    (before := Reader(member)).get(b"other")
    member.now_ms += 200
    (after := Reader(member)).get(b"other")  # both have the same version, since nothing has logged the expiry
    assert (before.get(b"k"), after.get(b"k")) == (b"v", None)
    member.host.collect(member.now_ms)
    assert before.get(b"k") == b"v"


def test_short_snapshots_give_way_to_each_other_and_not_to_a_listing():
    (member := Member())(b"SET", b"k", b"first")
    listing = Reader(member, pins.WHOLE_RANGE)
    listing.get(b"k")
    snapshots = []
    for number in range(MAX_PINS + 10):
        member(b"SET", b"k", b"%d" % number)
        snapshots.append(Reader(member))
        snapshots[-1].get(b"k")
    member(b"DEL", b"k")
    assert pins_of(member.machine) == (MAX_PINS, 11)
    assert (listing.get(b"k"), snapshots[-1].get(b"k")) == (b"first", b"%d" % number)
    with pytest.raises(Conflict):
        snapshots[0].get(b"k")


def test_reader_whose_pin_is_dropped_goes_on_while_its_reads_are_unchanged():
    member = Member(LIMIT)
    count = member.fill(0.25)
    member(b"SET", b"steady", b"v")
    unharmed, outdated = Reader(member), Reader(member)
    assert (unharmed.get(b"steady"), outdated.get(b"0")) == (b"v", bytes(VALUE_BYTES))
    member.rewrite(count)
    assert pins_of(member.machine) == (0, 1)
    assert unharmed.get(b"1") == b"a" * VALUE_BYTES
    with pytest.raises(Conflict):
        outdated.get(b"1")


@pytest.mark.parametrize("evicts", [False, True])
def test_dead_readers_neither_fill_a_store_nor_cause_evictions(evicts):
    member = Member(LIMIT, EVICTION_POLICIES.index("allkeys-lru"), 1) if evicts else Member(LIMIT)
    count, peak = member.fill(0.94), 0
    for number in range(2 * count):
        Reader(member, pins.Durations(pins.FOR_LOOP, 0, 0)).get(b"0")
        member(b"SET", b"%d" % (number % count), bytes(VALUE_BYTES))
        peak = max(peak, memory_of(member.machine)[0])
        assert lasting_bytes_of(member.machine) < 0.95 * LIMIT  # so there is no warning of a full store either
    assert LIMIT < peak < (1 + 1 / 8) * LIMIT
    assert evicted_keys_of(member.machine) == 0


def count_writes_beside_a_snapshot(*, has_readers):
    member = Member(LIMIT)
    count = member.fill(0.9)
    for number in range(50):  # these old values belong only to pins
        if has_readers:
            Reader(member).get(b"0")
        member(b"SET", b"%d" % number, bytes(VALUE_BYTES))
    with_snapshot = hold(member.machine.view)
    for number in range(count):
        if has_readers:
            Reader(member).get(b"0")
        try:
            member(b"SET", b"%d" % number, bytes(VALUE_BYTES))
        except StoreFull:
            assert with_snapshot.get(b"0") == bytes(VALUE_BYTES)
            assert pins_of(member.machine)[0] == 0
            return number
    return pytest.fail("a snapshot may keep any amount of old values")


def test_pins_give_way_to_a_snapshot_and_writes_are_refused_no_sooner_than_without_them():
    alone = count_writes_beside_a_snapshot(has_readers=False)
    assert 0 < alone <= count_writes_beside_a_snapshot(has_readers=True) <= alone + 3


def test_old_values_of_a_long_snapshot_do_not_prevent_pins_while_there_is_memory():
    member = Member(LIMIT)
    count = member.fill(0.25)
    with_snapshot = hold(member.machine.view)
    member.rewrite(count)
    (reader := Reader(member)).get(b"0")
    member.rewrite(2, b"b")
    assert (reader.get(b"1"), with_snapshot.get(b"1")) == (b"a" * VALUE_BYTES, bytes(VALUE_BYTES))
