"""`Coordinator` and `KeyValue` over real engines: three members in one process, and what a lease read costs there."""

from __future__ import annotations

import asyncio
import math
import time
import uuid
from statistics import median

import pytest
from tests.harness.ports import free_addresses
from tests.harness.speed import fast_enough

from tenure._store.machine import KeyValueMachine
from tenure.config import Config
from tenure.coordinator import Coordinator, KeyValue
from tenure.engine import NativeEngine
from tenure.errors import Closed, InvalidArgument, TooLarge


class Cluster:
    def __init__(self, directory, **settings) -> None:
        members = free_addresses((1, 2, 3))
        config = Config(tick_s=0.01, heartbeat_s=0.05, election_timeout_s=0.5, **settings)
        cluster_id = uuid.uuid4()
        self.coordinators = []
        for id in members:
            machine = KeyValueMachine()
            engine = NativeEngine(
                machine,
                directory=directory / str(id),
                cluster_id=cluster_id,
                member_id=id,
                members=members,
                config=config,
            )
            self.coordinators.append(Coordinator(engine))

    def leader(self) -> Coordinator:
        self.coordinators[0].engine.wait_for_leader(timeout=20)
        deadline = time.monotonic() + 20
        while time.monotonic() < deadline:
            for coordinator in self.coordinators:
                if coordinator.engine.state == "leader":
                    coordinator.linearizable_read(timeout=10)
                    return coordinator
            time.sleep(0.01)
        raise AssertionError("no leader")

    def followers(self) -> list[Coordinator]:
        leader = self.leader()
        return [one for one in self.coordinators if one is not leader]

    def close(self) -> None:
        for coordinator in self.coordinators:
            coordinator.close(graceful=False)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    running = Cluster(tmp_path_factory.mktemp("members"))
    yield running
    running.close()


def eventually_by_lease(coordinator: Coordinator) -> int:
    deadline = time.monotonic() + 10
    while time.monotonic() < deadline:
        if (index := coordinator.try_lease_read()) is not None:
            return index
        time.sleep(0.005)
    raise AssertionError("no lease")


def test_lease_reads_are_the_engines_compiled_methods(cluster):
    coordinator = cluster.leader()
    assert coordinator.lease_read is coordinator.engine.lease_read
    assert coordinator.try_lease_read is coordinator.engine.try_lease_read
    for method in (coordinator.lease_read, coordinator.try_lease_read):
        assert not hasattr(method, "__code__")  # no Python frame
        assert not hasattr(method, "__func__")
    assert eventually_by_lease(coordinator) <= coordinator.lease_read(timeout=5)


def loop_ns(call, count: int) -> float:
    turns = range(count // 4)
    begin = time.perf_counter_ns()
    for _ in turns:
        call()
        call()
        call()
        call()
    return (time.perf_counter_ns() - begin) / count


@pytest.mark.figures
def test_a_lease_read_costs_less_than_a_clock_call(cluster):
    """Interleaved rounds on a live leader; the goal is 0.9, and the check leaves room for a busy machine."""
    coordinator = cluster.leader()
    eventually_by_lease(coordinator)
    read, clock = coordinator.lease_read, time.monotonic_ns
    ratios = []
    for _ in range(401):
        ours = loop_ns(read, 400)
        ratios.append(ours / loop_ns(clock, 400))
    assert coordinator.try_lease_read() is not None
    fast_enough(median(ratios) <= 0.9, f"a lease read cost {median(ratios):.3f} clock calls")


def test_a_follower_answers_a_lease_read_by_a_quorum(cluster):
    cluster.leader().kv.set(b"seen", b"everywhere")
    for follower in cluster.followers():
        assert follower.try_lease_read() is None
        assert follower.kv.get(b"seen", timeout=10) == b"everywhere"


def test_every_call_of_the_key_value_view(cluster):
    kv = cluster.leader().kv
    assert isinstance(kv, KeyValue)
    assert kv.get(b"k") is None
    assert not kv.exists(b"k")
    kv.set(b"k", b"1")
    assert kv.exists(b"k")
    assert kv.get(b"k") == b"1"
    assert kv.increment(b"k") == 2
    assert kv.increment(b"k", -5) == -3
    assert kv.append(b"k", b"7") == 3
    assert kv.get(b"k") == b"-37"
    assert not kv.set_if_absent(b"k", b"x")
    assert kv.set_if_absent(b"fresh", b"x")
    assert not kv.compare_and_set(b"k", b"wrong", b"y")
    assert kv.compare_and_set(b"k", b"-37", b"y")
    assert not kv.compare_and_set(b"k", None, b"z")
    assert kv.compare_and_set(b"none", None, b"z")
    kv.set_many({b"a": b"1", b"b": b"2"})
    kv.set_many({})
    assert kv.get_many([b"a", b"b", b"c", b"k"]) == [b"1", b"2", None, b"y"]
    assert len(kv) >= 5
    assert kv.delete(b"a", b"b", b"c") == 2
    assert kv.delete() == 0
    assert kv.get_many(iter([b"a"])) == [None]


def test_what_the_store_refuses_changes_nothing(cluster):
    kv = cluster.leader().kv
    kv.set(b"text", b"no number")
    with pytest.raises(InvalidArgument, match="not a number"):
        kv.increment(b"text")
    kv.set(b"big", str(2**63 - 1).encode())
    with pytest.raises(InvalidArgument, match="64 bits"):
        kv.increment(b"big")
    with pytest.raises(InvalidArgument, match="64 bits"):
        kv.increment(b"big", 2**63)
    assert kv.get_many([b"text", b"big"]) == [b"no number", str(2**63 - 1).encode()]


def test_the_view_for_asyncio(cluster):
    kv = cluster.leader().kv

    async def use() -> None:
        aio = kv.aio
        await aio.set(b"async", b"1")
        assert await aio.get(b"async") == b"1"
        assert await asyncio.gather(*(aio.increment(b"async") for _ in range(20))) == list(range(2, 22))
        assert await aio.get_many([b"async", b"nothing"]) == [b"21", None]
        assert not await aio.set_if_absent(b"async", b"x")
        assert await aio.compare_and_set(b"async", b"21", b"done")
        assert await aio.delete(b"async", b"nothing") == 1
        assert await aio.delete() == 0
        with pytest.raises(InvalidArgument):
            await aio.increment(b"text", 2**63)

    asyncio.run(use())


# --------------------------------------------------------------------------------------------------------------- TTLs


def test_a_ttl_can_be_set_changed_and_removed(cluster):
    kv = cluster.leader().kv
    kv.set(b"ttl", b"v", ex=100)
    assert 99 < kv.ttl(b"ttl") <= 100
    kv.set(b"ttl", b"v", px=50_000)
    assert 49 < kv.ttl(b"ttl") <= 50
    assert kv.persist(b"ttl")
    assert not kv.persist(b"ttl")
    assert kv.ttl(b"ttl") == math.inf
    assert kv.ttl(b"no such key") is None
    assert not kv.expire(b"no such key", ex=5)
    assert kv.expire(b"ttl", ex=30, nx=True)
    assert not kv.expire(b"ttl", ex=90, nx=True)
    assert not kv.expire(b"ttl", ex=20, gt=True)
    assert kv.expire(b"ttl", ex=40, gt=True, xx=True)
    assert kv.expire(b"ttl", px=9_500, lt=True)
    assert 9 < kv.ttl(b"ttl") <= 9.5
    kv.set(b"ttl", b"v")
    assert kv.ttl(b"ttl") == math.inf
    assert kv.set_if_absent(b"lease", b"me", ex=60)
    assert not kv.set_if_absent(b"lease", b"you", ex=90)
    assert kv.ttl(b"lease") <= 60
    assert kv.compare_and_set(b"lease", b"me", b"me again", px=90_000)
    assert kv.ttl(b"lease") > 80
    kv.delete(b"ttl", b"lease")


@pytest.mark.parametrize(
    "ttl",
    [
        {"ex": 0},
        {"ex": -1},
        {"px": 0},
        {"px": 1.5},
        {"px": 2**62},
        {"px": True},
        {"ex": -math.inf},
        {"ex": math.nan},
        {"ex": 1, "px": 1},
    ],
)
def test_an_invalid_ttl_is_refused(cluster, ttl):
    kv = cluster.leader().kv
    for call in (kv.set, kv.set_if_absent, lambda k, _, **ttl: kv.expire(k, **ttl)):
        with pytest.raises(InvalidArgument):
            call(b"no ttl", b"", **ttl)
    for flags in ({"nx": True, "gt": True}, {"gt": True, "lt": True}):
        with pytest.raises(InvalidArgument):
            kv.expire(b"no ttl", ex=1, **flags)
    with pytest.raises(InvalidArgument):
        kv.expire(b"no ttl")


def test_a_key_expires_on_time_on_every_member_and_is_removed(cluster):
    """No Redis front end, no other writes: the host of the leader keeps the time."""
    leader, (follower, _) = cluster.leader(), cluster.followers()
    size = len(leader.kv)
    for _ in range(3):
        began = time.monotonic()
        leader.kv.set(b"short", b"v", px=200)
        while leader.kv.get(b"short") is not None:
            assert time.monotonic() - began < 2
            assert leader.kv.get_many([b"short", b"nothing"])[1] is None
        assert time.monotonic() - began > 0.19
        # Once a client has seen it gone, no client sees it again.
        assert not leader.kv.exists(b"short")
        assert follower.kv.get(b"short", timeout=10) is None
        assert follower.kv.ttl(b"short", timeout=10) is None
        assert leader.kv.set_if_absent(b"short", b"w", px=1)
    deadline = time.monotonic() + 10
    while len(leader.kv) > size:  # no client reads it any more
        assert time.monotonic() < deadline
        time.sleep(0.01)


def test_an_idle_group_writes_no_entries_to_advance_its_time(cluster):
    leader = cluster.leader()
    leader.kv.set(b"long", b"v", ex=1000)
    leader.kv.get(b"long")
    time.sleep(0.2)
    before = leader.linearizable_read()
    time.sleep(1.5)
    assert leader.linearizable_read() == before
    assert leader.kv.delete(b"long") == 1


def test_a_follower_reads_a_key_and_its_ttl_long_before_it_expires(cluster):
    leader, (follower, _) = cluster.leader(), cluster.followers()
    leader.kv.set(b"expiring", b"v", ex=1000)
    assert follower.kv.get(b"expiring", timeout=10) == b"v"
    assert 990 < follower.kv.ttl(b"expiring", timeout=10) <= 1000
    leader.kv.delete(b"expiring")


def test_a_command_too_large_for_an_atomic_write_does_not_fail_others_in_its_batch(cluster):
    kv = cluster.leader().kv
    large = b"x" * (33 << 20)

    async def use() -> None:
        aio = kv.aio
        for _ in range(3):
            outcomes = await asyncio.gather(
                *(aio.set(b"neighbour", large if i == 5 else b"v") for i in range(20)), return_exceptions=True
            )
            assert [type(one) for one in outcomes] == [TooLarge if i == 5 else type(None) for i in range(20)]

    asyncio.run(use())


def test_the_view_for_asyncio_has_every_call(cluster):
    kv = cluster.leader().kv
    calls = {name for name in dir(type(kv)) if not name.startswith("_")} - {"aio", "state_hash"}
    assert calls == {name for name in dir(type(kv.aio)) if not name.startswith("_")}

    async def use() -> None:
        aio = kv.aio
        await aio.set(b"async", b"1", ex=50)
        assert 49 < await aio.ttl(b"async") <= 50
        assert await aio.persist(b"async")
        assert await aio.ttl(b"async") == math.inf
        assert await aio.append(b"async", b"2") == 2
        assert await aio.expire(b"async", px=100)
        assert await aio.exists(b"async")
        await asyncio.sleep(0.1)
        assert await aio.get_many([b"async"]) == [None]
        assert not await aio.exists(b"async")
        await aio.set_many({b"p": b"1", b"q": b"2"})
        assert await aio.delete(b"p", b"q") == 2

    asyncio.run(use())


def test_a_command_that_comes_before_a_new_leader_knows_what_it_inherits_waits_for_it(cluster):
    """No client is refused, and nothing gets an earlier time."""
    old = cluster.leader()
    target = cluster.followers()[0]
    old.kv.set(b"moving", b"0")
    old.engine.transfer_leadership(target.engine.member_id, timeout=10)
    assert [target.kv.increment(b"moving", timeout=5) for _ in range(20)] == list(range(1, 21))
    assert cluster.leader().kv.get(b"moving", timeout=10) == b"20"


def test_members_that_applied_the_same_hold_the_same(cluster):
    cluster.leader().kv.set(b"last", b"word")
    index = cluster.leader().linearizable_read()
    for follower in cluster.followers():
        assert follower.linearizable_read(timeout=10) >= index
    assert len({one.kv.state_hash for one in cluster.coordinators}) == 1


def test_without_leases_every_read_asks_a_quorum(tmp_path):
    cluster = Cluster(tmp_path, reads="read_index")
    try:
        coordinator = cluster.leader()
        assert coordinator.engine.lease_duration_ns == 0
        coordinator.kv.set(b"k", b"v")
        before = coordinator.engine.status().counters["reads"]
        for _ in range(5):
            assert coordinator.kv.get(b"k") == b"v"
            assert coordinator.try_lease_read() is None
        assert coordinator.engine.status().counters["reads"] == before + 5
        assert coordinator.lease_remaining_ns == 0
    finally:
        cluster.close()


def test_a_closed_coordinator_refuses_asyncio_calls_although_its_engine_runs(cluster):
    leader = cluster.leader()
    second = Coordinator(leader.engine, close_engine=False)
    kv = second.kv.aio
    asyncio.run(kv.set(b"aio", b"before"))
    second.close()
    for call in (lambda: kv.get(b"aio"), lambda: kv.ttl(b"aio"), lambda: kv.set(b"aio", b"after")):
        with pytest.raises(Closed):
            asyncio.run(call())
    assert leader.kv.get(b"aio") == b"before"


def test_after_close_nothing_is_read(tmp_path):
    cluster = Cluster(tmp_path)
    try:
        coordinator = cluster.leader()
        coordinator.kv.set(b"k", b"v")
        eventually_by_lease(coordinator)
        coordinator.close()
        assert coordinator.try_lease_read() is None
        for call in (
            coordinator.lease_read,
            coordinator.linearizable_read,
            lambda: coordinator.kv.get(b"k"),
            lambda: coordinator.kv.set(b"k", b"w"),
        ):
            with pytest.raises(Closed):
                call()
    finally:
        cluster.close()
