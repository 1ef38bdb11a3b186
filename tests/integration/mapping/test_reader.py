"""A shared-memory reader returns the same results as the member's state machine."""

import random
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.waiting import HANG_S, wait_until

from tenure._host.attached.exporter import Exporter
from tenure._redis.codec import encode
from tenure._store.reads.lease_reads import LeaseReads, ReaderCell
from tenure._store.views.reading import UNDECIDED
from tenure._store.views.watching import Interest, Watcher
from tenure.errors import Closed, InvalidArgument

from .actors import KEYS, attach, round_of


def test_reader_results_match_the_state_machine(member):
    reader, machine = attach(member), member.machine
    member.store.set("large", bytes(range(256)) * 2000)
    member.store.set("expiring", b"v", ex=1000)
    member.engine.propose(encode([b"RPUSH", b"list", b"1"]))
    keys = [KEYS[7], b"large", b"expiring", b"missing"]
    assert reader.get_many(keys) == [reader.get(key) for key in keys] == machine.get_many(keys)
    assert (reader.ttl_ms(b"list"), reader.ttl_ms(b"missing")) == (-1, None)
    assert 0 < reader.ttl_ms(b"expiring") <= 1_000_000
    assert (reader.count(), reader.version, reader.state_hash) == (1003, machine.version, machine.state_hash)
    assert machine.date_ms() <= reader.date_ms() <= machine.date_ms()
    assert reader.hold().page(b"key:", None) == machine.hold().page(b"key:", None)
    with pytest.raises(InvalidArgument, match="collection"):
        reader.get(b"list")


def test_an_acknowledged_write_is_visible_with_its_index(member):
    reader = attach(member)
    for number in range(300):
        index = member.engine.propose(encode([b"SET", b"k", b"%d" % number])).index
        assert reader.applied_index >= index
        assert reader.get(b"k") == b"%d" % number


def test_reads_and_snapshots_work_while_the_member_is_frozen(holder):
    reader = attach(holder)
    holder.stop()
    assert round_of(reader.get_many(KEYS)) == 0
    assert reader.hold().count(b"", None) == len(KEYS)


def test_max_age_does_not_read_the_memory_of_a_killed_member(holder):
    """The old memory looks fresh, but lacks writes made after the takeover."""
    cell = ReaderCell()
    reads, cell.reader = LeaseReads(None, cell), attach(holder)

    def read():
        return reads._get_now(KEYS[0], None, 3600), reads._get_many_now(KEYS[:1], None, 3600)

    wait_until(lambda: UNDECIDED not in read() and reads._hold_now(3600) is not UNDECIDED)
    holder.kill()
    assert read() == (UNDECIDED, UNDECIDED)


def test_reader_replaced_during_concurrent_reads_is_not_leaked(member):
    cell, done, value = ReaderCell(), threading.Event(), bytes(1 << 18)  # large enough to release the GIL
    reads, readers = LeaseReads(None, cell), [attach(member) for _ in range(2)]
    member.store.set("k", value)
    before = [sys.getrefcount(one) for one in readers]

    def read():
        while not done.is_set():
            assert reads._get_now("k", None, None) in (value, UNDECIDED)

    with ThreadPoolExecutor(3) as pool:
        threads = [pool.submit(read) for _ in range(3)]
        try:
            for number in range(2000):
                cell.reader = readers[number % 2]
            wait_until(lambda: reads._get_now("k", None, None) == value)
            cell.reader = None
            assert reads._get_now("k", None, None) is UNDECIDED
        finally:
            done.set()
    assert [one.result() for one in threads] == [None] * 3
    assert [sys.getrefcount(one) for one in readers] == before


def test_lease_reads_use_the_current_reader(member):
    cell = ReaderCell()
    reads = LeaseReads(None, cell)
    member.store.set("k", b"v")
    assert reads._get_now("k", None, None) is UNDECIDED
    cell.reader = attach(member)
    wait_until(lambda: reads._get_now("k", None, None) == b"v")
    member.close()
    assert reads._get_now("k", None, None) is UNDECIDED


def test_snapshots_stay_intact_when_released_in_any_order(member):
    reader, rng, held = attach(member), random.Random(1), []
    for number in range(1, 60):
        member.write_round(number, rng.choice([30, 100]))
        held += [(number, reader.hold()) for _ in range(rng.randrange(4))]
        rng.shuffle(held)
        while held and (number % 20 == 0 or rng.random() < 0.5):
            then, state = held.pop()
            assert round_of([value for _, value in state.page(b"", None)[0]]) == then
            del state


def test_threads_share_one_reader(member):
    reader = attach(member)

    def read():
        while round_of(reader.get_many(KEYS)) < 10:
            state = reader.hold()
            round_of([state.get(key) for key in KEYS])

    with ThreadPoolExecutor(3) as pool:
        reading = [pool.submit(read) for _ in range(3)]
        for number in range(1, 11):
            member.write_round(number)
    assert [one.exception() for one in reading] == [None] * 3


def test_watcher_reads_the_journal_from_shared_memory(member):
    reader = attach(member)
    version = reader.version
    watcher = Watcher(reader, version)
    interest = Interest(reader)
    interest.add(b"k")
    seen = interest.round
    member.store.set("k", b"a")
    member.store.append("k", b"b")
    member.store.delete(KEYS[0])
    assert interest.wait(seen, HANG_S)
    assert [change[2:] for change in watcher.take()] == [(b"k", b"a"), (b"k", b"ab"), (KEYS[0], None)]


def test_write_wakes_only_processes_watching_the_key(member):
    concerned, other = Interest(attach(member)), Interest(attach(member))
    concerned.add(b"flags/")
    other.add(b"inbox/")
    member.store.set("inbox/first", b"")
    assert other.wait(0, HANG_S)
    member.store.set("flags/first", b"")
    assert concerned.wait(0, HANG_S)
    member.store.set("nobody", b"")  # ensures that notifications for earlier writes were sent
    before = other.round
    for _ in range(20):
        seen = concerned.round
        member.store.increment("flags/number")
        assert concerned.wait(seen, HANG_S)
    assert other.round - before <= 1  # allow one wakeup for a new section of the ring


def test_exporter_rejects_a_used_state_machine_and_a_closed_member(member):
    with pytest.raises(ValueError, match="before it is passed to a host"):
        Exporter(member.machine)
    member.close()
    with pytest.raises(Closed):
        member.admit()
