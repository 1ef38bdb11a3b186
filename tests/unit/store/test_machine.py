"""Tests for reading a `KeyValueMachine` from Python."""

import os
import statistics
import threading
import time

import pytest
from tests.harness.speed import fast_enough
from tests.harness.waiting import wait_until

from tenure._redis.codec import ReplyError, decode, encode
from tenure._store.machine import KeyValueMachine
from tenure._store.store_driver import HostDriver
from tenure._store.views.reading import UNDECIDED
from tenure.errors import ForkedProcess, InvalidArgument


class Group:
    def __init__(self) -> None:
        self.machine = KeyValueMachine()
        self.host = HostDriver(self.machine)

    def call(self, *words: bytes, wall_ms: int = 0, database: int = 0) -> object:
        return decode(self.host.propose(encode(words, database), wall_ms))


@pytest.fixture
def group():
    return Group()


def test_reads_see_only_committed_writes(group):
    machine, host = group.machine, group.host
    assert machine.get(b"k") is None
    assert host.evaluate(encode((b"SET", b"k", b"v"))) == b"+OK\r\n"
    assert machine.get(b"k") is None
    assert machine.version == 0
    host.commit()
    assert machine.get(b"k") == b"v"
    assert (machine.version, machine.index, machine.count()) == (1, 1, 1)
    host.evaluate(encode((b"SET", b"k", b"lost")))
    host.lead()
    assert host.commit() == 1
    assert machine.get_many([b"k", b"none"]) == [b"v", None]


@pytest.mark.parametrize("size", [0, 1, 1024, 1025, 1 << 18, 5 << 20])
def test_values_of_any_size_round_trip(group, size):
    value = os.urandom(size)
    group.call(b"SET", b"k", value)
    assert group.machine.get(b"k") == value


def test_databases_are_isolated(group):
    group.call(b"SET", b"k", b"three", database=3)
    assert group.machine.get(b"k") is None
    assert group.machine.get(b"k", database=3) == b"three"
    assert (group.machine.count(), group.machine.count(3)) == (0, 1)
    with pytest.raises(ValueError, match="no database"):
        group.machine.get(b"k", database=17)


def test_s10_key_expired_only_by_the_local_clock_is_undecided(group):
    machine = group.machine
    now = int(time.time() * 1000)
    group.call(b"SET", b"short", b"v", b"PX", b"20")
    group.call(b"SET", b"long", b"v", b"PX", b"1000000")
    assert machine.get(b"short") == b"v"
    left_ms = machine.ttl_ms(b"short")
    assert 0 <= left_ms <= 20
    assert machine.ttl_ms(b"long") > 900_000
    wait_until(lambda: machine.get(b"short", settled=False) is UNDECIDED)
    assert machine.ttl_ms(b"short", settled=False) is UNDECIDED
    assert machine.get_many([b"long", b"short"], settled=False) is UNDECIDED
    # By default, reads use the committed time and never return UNDECIDED.
    assert machine.get(b"short") == b"v"
    assert machine.get_many([b"long", b"short"]) == [b"v", b"v"]
    assert machine.ttl_ms(b"short") >= 0
    assert machine.get(b"long") == b"v"
    # The key stays live while the leader's clock is behind.
    assert group.call(b"EXISTS", b"short", wall_ms=now) == 1
    assert machine.get(b"short", True) == b"v"
    # Once the leader's clock catches up, the key is removed.
    assert group.call(b"EXISTS", b"short") == 0
    assert machine.get(b"short") is None
    assert machine.ttl_ms(b"short", True) is None
    assert machine.ttl_ms(b"long", True) > 90_000


def test_a_key_expires_by_the_group_time_before_it_is_removed(group):
    now = int(time.time() * 1000)
    group.call(b"SET", b"a", b"v", b"PXAT", b"%d" % (now + 10_000))
    group.call(b"SET", b"b", b"v", wall_ms=now + 20_000)
    assert group.machine.time_ms == now + 20_000
    assert group.machine.get(b"a") is None
    assert group.machine.count() == 2


def test_reading_a_collection_as_a_string_raises(group):
    group.call(b"RPUSH", b"list", b"a")
    for read in (lambda: group.machine.get(b"list"), lambda: group.machine.get_many([b"list"])):
        with pytest.raises(InvalidArgument, match="collection"):
            read()
    assert group.machine.ttl_ms(b"list") == -1


def test_invalid_key_type_raises_without_leaking_a_reader_slot(group):
    for _ in range(300):  # more than the number of reader slots
        with pytest.raises(TypeError):
            group.machine.get_many([b"k", "text"])
    assert group.machine.get(b"k") is None


def test_get_many_is_atomic_under_concurrent_writes(group):
    over = threading.Event()
    wrong: list[object] = []

    def read() -> None:
        while not over.is_set():
            one, other = group.machine.get_many([b"one", b"other"])
            if one != other:
                wrong.append((one, other))

    threads = [threading.Thread(target=read) for _ in range(4)]
    for thread in threads:
        thread.start()
    for i in range(3000):
        group.call(b"MSET", b"one", b"%d" % i, b"other", b"%d" % i)
    over.set()
    for thread in threads:
        thread.join()
    assert wrong == []
    assert group.machine.get(b"one") == b"2999"


def test_read_in_a_forked_child_raises_forked_process(group):
    group.call(b"SET", b"k", b"v")
    child = os.fork()
    if child == 0:
        status = 1
        try:
            group.machine.get(b"k")
        except ForkedProcess:
            status = 0
        finally:
            own = KeyValueMachine()
            status |= own.get(b"k") is not None
            os._exit(status)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0
    assert group.machine.get(b"k") == b"v"


@pytest.mark.figures
def test_get_is_faster_than_three_clock_gettime_calls(group):
    for i in range(10_000):
        group.call(b"SET", b"key:%d" % i, b"x" * 64)
    get, key = group.machine.get, b"key:5000"
    turns = [_loop_ns(get, key) / _loop_ns(time.clock_gettime_ns, time.CLOCK_MONOTONIC) for _ in range(21)]
    fast_enough(statistics.median(turns) < 3, f"a read cost this many clock readings: {turns}")


def _loop_ns(get, key) -> float:
    begin = time.perf_counter_ns()
    for _ in range(5000):
        get(key)
    return (time.perf_counter_ns() - begin) / 5000


# ---- replies


def test_resp_replies_decode_to_python_values():
    assert decode(b":-5\r\n") == -5
    assert decode(b"$3\r\na\r\n\r\n"[:4] + b"abc\r\n") == b"abc"
    assert decode(b"*3\r\n$-1\r\n_\r\n#t\r\n") == [None, None, True]
    assert decode(b"%1\r\n+a\r\n,1.5\r\n") == {b"a": 1.5}
    assert decode(b"=5\r\ntxt:a\r\n") == b"a"
    with pytest.raises(ReplyError, match="WRONGTYPE"):
        decode(b"-WRONGTYPE no\r\n")
    for bad in (b"", b"$5\r\nab\r\n", b":1", b":1\r\n:2\r\n", b"*1\r\n" * 100, b"$9999999999\r\n", b"?\r\n"):
        with pytest.raises(ValueError, match=r"reply|invalid literal"):
            decode(bad)


def test_set_ifeq_writes_only_if_the_value_matches(group):
    group.call(b"SET", b"k", b"1")
    assert group.call(b"SET", b"k", b"2", b"IFEQ", b"0") is None
    assert group.call(b"SET", b"k", b"2", b"IFEQ", b"1") == b"OK"
    assert group.call(b"SET", b"k", b"3", b"IFEQ", b"1", b"GET") == b"2"
    assert group.call(b"SET", b"k", b"3", b"GET", b"IFEQ", b"2", b"PX", b"50000") == b"2"
    assert group.machine.get(b"k") == b"3"
    assert group.machine.ttl_ms(b"k") > 0
    assert group.call(b"SET", b"none", b"3", b"IFEQ", b"") is None
    group.call(b"RPUSH", b"list", b"a")
    with pytest.raises(ReplyError, match="WRONGTYPE"):
        group.call(b"SET", b"list", b"3", b"IFEQ", b"a")
    for words in ((b"NX", b"IFEQ", b"1"), (b"IFEQ", b"1", b"XX"), (b"IFEQ",)):
        with pytest.raises(ReplyError, match="syntax"):
            group.call(b"SET", b"k", b"3", *words)
