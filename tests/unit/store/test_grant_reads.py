"""Rule 15: under a grant, a read is served locally unless an unapplied entry could change its result."""

from unittest import mock

import pytest

from tenure._api.databases import Database
from tenure._core import clock
from tenure._core.applied_index import AppliedIndex
from tenure._core.fence import ClosableFence, Fence
from tenure._core.lease import Lease
from tenure._redis.codec import encode
from tenure._store.host_driver import HostDriver
from tenure._store.machine import KeyValueMachine
from tenure._store.reads.lease_reads import LeaseReads
from tenure._store.views.reading import UNDECIDED

KEYS = ("a", "b", "c", "list")


class Holder(LeaseReads):
    """A follower with a valid grant."""

    def __init__(self):
        self.grant, self.applied = Lease(), AppliedIndex()
        self.grant.extend(clock.now_ns() + 10**13, self.grant.generation)
        self.fence = Fence(Lease(), self.applied, self.grant)
        machine = KeyValueMachine()
        self.host = HostDriver(machine)
        self.lease_source = (ClosableFence(self.fence), machine)
        super().__init__(*self.lease_source)

    def receive(self, command, *, at_ms=0, examined=True, database=0):
        self.host.evaluate(encode(command.encode().split(), database), at_ms)
        self.host.receive(self.applied, examined=examined)

    def apply(self):
        self.applied.publish(self.host.commit())

    def in_doubt(self):
        doubts = {key for key in KEYS if self._left_ms_now(key, None) is UNDECIDED}
        assert doubts - {"list"} == {key for key in KEYS[:3] if self._get_now(key, None, None) is UNDECIDED}
        assert (self._get_many_now(KEYS[:3], None, None) is UNDECIDED) == bool(doubts - {"list"})
        return doubts


@pytest.fixture
def holder():
    made = Holder()
    for command in ("MSET a 1 b 2", "RPUSH list x y"):
        made.receive(command)
    made.apply()
    return made


def test_grant_allows_local_reads_but_not_lease_reads(holder):
    assert (holder.fence.try_local_read(), holder.fence.try_lease_read()) == (2, None)
    assert holder.get("a") == b"1"
    holder.grant.invalidate()
    assert (holder.fence.try_local_read(), holder.in_doubt()) == (None, set(KEYS))


@pytest.mark.parametrize(
    ("command", "touched"),
    [
        ("SET a 3", "a"),
        ("MSET a 3 c 4", "a c"),
        ("DEL b", "b"),
        ("APPEND a tail", "a"),
        ("EXPIRE a 100", "a"),
        ("RENAME a c", "a c"),
        ("COPY a c", "a c"),
        ("MOVE a 1", "a"),
        ("RPUSH list z w", "list"),
        ("LPOP list", "list"),
        ("SET other 1", ""),
        ("FLUSHDB", "a b c list"),
        ("SWAPDB 0 1", "a b c list"),
    ],
)
def test_h38_unapplied_entry_blocks_reads_of_affected_keys_only(holder, command, touched):
    holder.receive(command)
    assert (holder.in_doubt(), holder.fence.try_local_read()) == (set(touched.split()), None)
    holder.apply()
    assert (holder.in_doubt(), holder.fence.try_local_read()) == (set(), 3)


def test_unexamined_entry_blocks_reads_of_all_keys(holder):
    holder.receive("SET other 1", examined=False)
    assert holder.in_doubt() == set(KEYS)


def test_max_age_read_does_not_treat_a_grant_as_proof_of_freshness(holder):
    holder.receive("SET a 3")
    assert holder._get_now("a", None, 5.0) is UNDECIDED


def test_h47_unapplied_timestamp_blocks_reads_of_expiring_keys(holder):
    now_ms = clock.wall_ms()
    holder.receive("SET a 1 EX 1000", at_ms=now_ms)
    holder.receive("SET b 1 EX 3000", at_ms=now_ms)
    holder.apply()
    assert holder.in_doubt() == set()
    holder.receive("SET other 1", at_ms=now_ms + 2_000_000)  # by this machine's clock, no time has passed
    assert holder.in_doubt() == {"a"}


def test_a_cache_asks_the_leader_only_for_keys_that_are_being_written(holder):
    holder.receive("MSET a 3 b 4", database=1)
    holder.apply()
    holder.receive("SET b 5", database=1)
    backend = mock.Mock(lease_source=holder.lease_source, view=lambda leased: None)
    backend.fence.side_effect = ConnectionError
    cache = Database(backend, 1)
    assert (cache.get_now(b"a", None), cache.get_many([b"a"], None), cache.ttl_ms(b"a")) == (b"3", [b"3"], -1)
    assert cache.get_now(b"b", None) is UNDECIDED
    with pytest.raises(ConnectionError):
        cache.get_many([b"a", b"b"], None)
    holder.grant.invalidate()
    assert cache.get_now(b"a", None) is UNDECIDED
