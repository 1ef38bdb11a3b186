"""Tests for the compiled lease read path, and for when it falls back to the general path."""

import enum
import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.waiting import collect_garbage

from tenure._core import clock
from tenure._core.applied_index import AppliedIndex
from tenure._core.fence import ClosableFence, Fence
from tenure._core.lease import Lease
from tenure._redis.codec import encode
from tenure._store.machine import KeyValueMachine
from tenure._store.reads.lease_reads import LeaseReads
from tenure._store.store_driver import HostDriver
from tenure._store.views.reading import UNDECIDED
from tenure.errors import ForkedProcess, InvalidArgument

GENERAL = "the general way"


class Reads(LeaseReads):
    """Like a `KeyValue`, but its general path only reports that it was taken."""

    def __init__(self) -> None:
        self.lease = Lease()
        self.lease.extend(clock.now_ns() + 10**13, self.lease.generation)
        self.fence = ClosableFence(Fence(self.lease, AppliedIndex()))
        self.machine = KeyValueMachine()
        self.host = HostDriver(self.machine)
        super().__init__(self.fence, self.machine)

    def call(self, *words: bytes) -> None:
        self.host.propose(encode(words), 0)

    def _get_generally(self, key: object, timeout: float | None, max_age: float | None) -> str:
        return GENERAL

    def every(self, key: object, timeout: object = None) -> tuple[object, ...]:
        """Return the result of each read method for `key`."""
        return (
            self.get(key, timeout=timeout),
            self._get_now(key, timeout, None),
            self._get_many_now([key], timeout, None),
            self._left_ms_now(key, timeout),
        )


LEFT_ALONE = (GENERAL, UNDECIDED, UNDECIDED, UNDECIDED)


@pytest.fixture
def reads():
    made = Reads()
    made.call(b"SET", b"k", b"v")
    made.call(b"SET", "ä".encode(), b"")
    return made


def test_fast_path_serves_reads_under_a_valid_lease(reads):
    assert reads.every(b"k") == reads.every("k", 5.0) == reads.every("k", 5) == (b"v", b"v", [b"v"], -1)
    assert reads.every("ä") == (b"", b"", [b""], -1)
    assert reads.every(b"") == (None, None, [None], None)
    assert reads._get_many_now((b"k", "none", "k"), None, None) == [b"v", None, b"v"]
    reads.call(b"PEXPIRE", b"k", b"50000")
    assert 0 < reads._left_ms_now(b"k", None) <= 50_000


def test_each_database_has_its_own_keys(reads):
    reads.host.propose(encode([b"SET", b"k", b"other", b"PX", b"500000"], 3), 0)
    assert [reads._get_now("k", None, None, number) for number in (0, 3, 4)] == [b"v", b"other", None]
    assert reads._get_many_now(["k", "ä"], None, None, 3) == [b"other", None]
    assert reads._left_ms_now("k", None, 3) > 0
    sharded = LeaseReads(None, None)
    sharded._route_to((reads,))
    assert (sharded._get_now("k", None, None), sharded._get_now("k", None, None, 3)) == (b"v", UNDECIDED)
    assert (sharded._left_ms_now("k", None), sharded._left_ms_now("k", None, 3)) == (-1, UNDECIDED)


def test_switching_stores_leaks_no_reference_to_the_old_view(reads):
    """On free-threaded Python, each thread caches a reference."""
    view, successor = reads.machine.view, Reads()
    successor.call(b"SET", b"k", b"new")
    reads.call(b"RPUSH", b"list", b"1")
    before = sys.getrefcount(view)
    moving = LeaseReads(reads.fence, reads.machine)
    with ThreadPoolExecutor(3) as pool:
        assert set(pool.map(moving.get, [b"k"] * 100)) == {b"v"}
        assert isinstance(pool.submit(moving.get, b"list").exception(), InvalidArgument)
        moving._move_to(successor.fence, successor.machine)
        assert set(pool.map(moving.get, [b"k"] * 100)) == {b"new"}
    collect_garbage()
    assert sys.getrefcount(view) == before


def test_each_call_checks_the_lease_again(reads):
    assert reads.get(b"k") == b"v"
    reads.lease.invalidate()
    assert reads.every(b"k") == LEFT_ALONE
    reads.lease.extend(clock.now_ns() + 10**13, reads.lease.generation)
    assert reads.get(b"k") == b"v"


def test_expired_lease_falls_back(reads):
    reads.lease.invalidate()
    reads.lease.extend(clock.now_ns() - 1, reads.lease.generation)
    assert reads.every(b"k") == LEFT_ALONE


def test_closed_fence_falls_back_despite_a_valid_lease(reads):
    reads.fence.close()
    assert reads.every(b"k") == LEFT_ALONE
    assert reads.lease.valid()


def test_key_with_unconfirmed_expiry_falls_back(reads):
    reads.call(b"SET", b"short", b"v", b"PX", b"1")
    while reads.machine.get(b"short", settled=False) is not UNDECIDED:
        pass
    assert reads.every(b"short") == LEFT_ALONE
    assert reads._get_many_now([b"k", b"short"], None, None) is UNDECIDED


class Name(str):
    __slots__ = ()

    def encode(self, *_: object) -> bytes:
        return b"k"


class Colour(enum.StrEnum):
    RED = "k"


@pytest.mark.parametrize("key", [None, 7, bytearray(b"k"), memoryview(b"k"), "\ud800", Name("other")])
def test_unsupported_key_type_falls_back(reads, key):
    assert reads.every(key) == LEFT_ALONE


def test_enum_key_is_read_as_its_value(reads):
    assert reads.every(Colour.RED) == reads.every("k") != LEFT_ALONE


@pytest.mark.parametrize("timeout", ["1", b"", True, object()])
def test_unsupported_timeout_type_falls_back(reads, timeout):
    assert reads.every(b"k", timeout) == LEFT_ALONE


@pytest.mark.parametrize("keys", [b"k", "k", {"k": 1}, iter([b"k"]), None, [b"k", 7]])
def test_unsupported_key_list_falls_back_without_being_consumed(reads, keys):
    assert reads._get_many_now(keys, None, None) is UNDECIDED
    if hasattr(keys, "__next__"):
        assert next(keys) == b"k"


def test_get_on_a_collection_raises_invalid_argument(reads):
    reads.call(b"RPUSH", b"list", b"1")
    for call in (
        reads.get,
        lambda key: reads._get_now(key, None, None),
        lambda key: reads._get_many_now([key], None, None),
    ):
        with pytest.raises(InvalidArgument, match="collection"):
            call(b"list")
    assert reads._left_ms_now(b"list", None) == -1


def test_all_reads_fall_back_without_a_fence():
    class Bare(Reads):
        def __init__(self) -> None:
            LeaseReads.__init__(self, None, "no machine")

    class Unmade(Reads):
        def __init__(self) -> None:
            pass

    assert Bare().every(b"k") == Unmade().every(b"k") == LEFT_ALONE
    with pytest.raises(TypeError):
        LeaseReads(ClosableFence(Fence(Lease(), AppliedIndex())), "no machine")


def test_forked_child_cannot_read_the_parents_store(reads):
    """This must hold even if the lease were still valid in the child."""
    child = os.fork()
    if child == 0:
        code = 1
        try:
            code = 0 if reads.get(b"k") == GENERAL else 2
            reads.lease.extend(clock.now_ns() + 10**13, reads.lease.generation)
            if reads.lease.valid():
                reads.get(b"k")
                code = 3
        except ForkedProcess:
            pass
        finally:
            os._exit(code)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0


def test_concurrent_reads_are_never_stale(reads):
    """Catches a state that is cached between calls, or freed during a read."""
    committed = 0
    done = threading.Event()
    wrong: list[object] = []

    def read() -> None:
        while not done.is_set():
            least = committed
            found = reads.get(b"number"), *reads._get_many_now([b"number", "number"], None, None)
            if any(one is None or int(one) < least for one in found) or found[1] != found[2]:
                wrong.append((least, found))

    reads.call(b"SET", b"number", b"0")
    threads = [threading.Thread(target=read) for _ in range(3)]
    for thread in threads:
        thread.start()
    for number in range(1, 3000):
        reads.call(b"SET", b"number", b"%d" % number)
        committed = number
    done.set()
    for thread in threads:
        thread.join()
    assert wrong == []
