"""`Coordinator` and `KeyValue` with three real engines in one process, including the cost of a lease read."""

import asyncio
import math
import time
from dataclasses import replace
from statistics import median

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_addresses
from tests.harness.speed import fast_enough
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._api.codec import pin
from tenure.coordinator import Coordinator
from tenure.errors import Closed, InvalidArgument, Timeout, TooLarge


@pytest.fixture(scope="module")
def cluster():
    with LocalCluster(3) as running:
        yield running


def leader_of(cluster) -> Coordinator:
    return cluster.leader.coordinator


def followers_of(cluster) -> list[Coordinator]:
    return [store.coordinator for store in cluster.followers]


def test_lease_read_methods_have_no_python_wrapper(cluster):
    coordinator = leader_of(cluster)
    assert coordinator.lease_read is coordinator.engine.lease_read
    assert coordinator.try_lease_read is coordinator.engine.try_lease_read
    for method in (coordinator.lease_read, coordinator.try_lease_read):
        assert not hasattr(method, "__code__")  # no Python frame
        assert not hasattr(method, "__func__")
    assert wait_until(coordinator.try_lease_read) <= coordinator.lease_read()


@pytest.mark.parametrize("reads", ["lease", "everywhere", "read_index"])
def test_lease_read_accepts_a_positional_timeout_and_has_a_docstring(tmp_path, reads):
    with tenure.open(tmp_path, config=tenure.Config(reads=reads)) as store:
        store.set("k", b"v", timeout=HANG_S)
        for source in (store.coordinator, store.engine):
            assert source.lease_read(HANG_S) == source.lease_read(timeout=HANG_S) > 0
            assert asyncio.run(source.aio.lease_read(HANG_S)) > 0
            assert "applied index" in source.lease_read.__doc__
            assert source.try_lease_read.__doc__


def test_positional_timeout_bounds_the_wait_for_a_quorum(tmp_path):
    members, config = free_addresses([1, 2]), tenure.Config(call_timeout_s=3600)
    with tenure.open(tmp_path, cluster="shop", members=members, config=config) as store, pytest.raises(Timeout):
        store.coordinator.lease_read(0.05)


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
    coordinator = leader_of(cluster)
    wait_until(coordinator.try_lease_read)
    read, clock = coordinator.lease_read, time.monotonic_ns
    ratios = []
    for _ in range(401):
        ours = loop_ns(read, 400)
        ratios.append(ours / loop_ns(clock, 400))
    assert coordinator.try_lease_read() is not None
    fast_enough(median(ratios) <= 0.9, f"a lease read cost {median(ratios):.3f} clock calls")


def test_follower_read_falls_back_to_a_quorum(cluster):
    leader_of(cluster).kv.set(b"seen", b"everywhere")
    for follower in followers_of(cluster):
        assert follower.try_lease_read() is None
        assert follower.kv.get(b"seen") == b"everywhere"


def test_rejected_increment_leaves_the_value_unchanged(cluster):
    kv = leader_of(cluster).kv
    kv.set(b"text", b"no number")
    with pytest.raises(InvalidArgument, match="not a number"):
        kv.increment(b"text")
    kv.set(b"big", str(2**63 - 1).encode())
    with pytest.raises(InvalidArgument, match="64 bits"):
        kv.increment(b"big")
    with pytest.raises(InvalidArgument, match="64 bits"):
        kv.increment(b"big", 2**63)
    assert kv.get_many([b"text", b"big"]) == [b"no number", str(2**63 - 1).encode()]


def test_basic_key_value_operations_in_asyncio(cluster):
    kv = leader_of(cluster).kv
    assert isinstance(kv, tenure.KeyValue)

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
    kv = leader_of(cluster).kv
    kv.set(b"ttl", b"v", ex=10_000)
    assert 10_000 - HANG_S < kv.ttl(b"ttl") <= 10_000
    kv.set(b"ttl", b"v", px=5_000_000)
    assert 5000 - HANG_S < kv.ttl(b"ttl") <= 5000
    assert kv.persist(b"ttl")
    assert not kv.persist(b"ttl")
    assert kv.ttl(b"ttl") == math.inf
    assert kv.ttl(b"no such key") is None
    assert not kv.expire(b"no such key", ex=500)
    assert kv.expire(b"ttl", ex=3000, nx=True)
    assert not kv.expire(b"ttl", ex=9000, nx=True)
    assert not kv.expire(b"ttl", ex=2000, gt=True)
    assert kv.expire(b"ttl", ex=4000, gt=True, xx=True)
    assert kv.expire(b"ttl", px=950_000, lt=True)
    assert 950 - HANG_S < kv.ttl(b"ttl") <= 950
    kv.set(b"ttl", b"v")
    assert kv.ttl(b"ttl") == math.inf
    assert kv.set_if_absent(b"lease", b"me", ex=6000)
    assert not kv.set_if_absent(b"lease", b"you", ex=9000)
    assert kv.ttl(b"lease") <= 6000
    assert kv.compare_and_set(b"lease", b"me", b"me again", px=9_000_000)
    assert kv.ttl(b"lease") > 8000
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
    kv = leader_of(cluster).kv
    for call in (kv.set, kv.set_if_absent, lambda k, _, **ttl: kv.expire(k, **ttl)):
        with pytest.raises(InvalidArgument):
            call(b"no ttl", b"", **ttl)
    for flags in ({"nx": True, "gt": True}, {"gt": True, "lt": True}):
        with pytest.raises(InvalidArgument):
            kv.expire(b"no ttl", ex=1, **flags)
    with pytest.raises(InvalidArgument):
        kv.expire(b"no ttl")


def test_a_key_expires_on_time_on_every_member_and_is_removed(cluster):
    """Expiry must not depend on a Redis front end or on other writes."""
    leader, (follower, _) = leader_of(cluster), followers_of(cluster)
    for _ in range(3):
        began = time.monotonic()
        leader.kv.set(b"short", b"v", px=200)
        while leader.kv.get(b"short") is not None:
            assert time.monotonic() - began < HANG_S
            assert leader.kv.get_many([b"short", b"nothing"])[1] is None
        assert time.monotonic() - began > 0.19
        # Once seen as expired, the key never reappears.
        assert not leader.kv.exists(b"short")
        assert follower.kv.get(b"short") is None
        assert follower.kv.ttl(b"short") is None
        assert leader.kv.set_if_absent(b"short", b"w", px=1)
    view = leader.kv._groups.sole_backend.view()
    wait_until(lambda: pin(view).count(b"short", b"short\0") == 0)  # removed without being read


def test_an_idle_group_writes_no_entries_to_advance_its_time(cluster):
    leader = leader_of(cluster)
    leader.kv.set(b"long", b"v", ex=1000)
    leader.kv.get(b"long")

    def is_idle():
        before = leader.linearizable_read()
        time.sleep(1.5)  # longer than the interval between time updates
        return leader.linearizable_read() == before

    wait_until(is_idle)
    assert leader.kv.delete(b"long") == 1


def test_follower_reads_an_unexpired_key_and_its_ttl(cluster):
    leader, (follower, _) = leader_of(cluster), followers_of(cluster)
    leader.kv.set(b"expiring", b"v", ex=1000)
    assert follower.kv.get(b"expiring") == b"v"
    assert 1000 - HANG_S < follower.kv.ttl(b"expiring") <= 1000
    leader.kv.delete(b"expiring")


def test_oversized_command_does_not_fail_others_in_its_batch(cluster):
    kv = leader_of(cluster).kv
    large = b"x" * (33 << 20)

    async def use() -> None:
        aio = kv.aio
        for _ in range(3):
            outcomes = await asyncio.gather(
                *(aio.set(b"neighbour", large if i == 5 else b"v") for i in range(20)), return_exceptions=True
            )
            assert [type(one) for one in outcomes] == [TooLarge if i == 5 else type(None) for i in range(20)]

    asyncio.run(use())


def test_asyncio_api_has_every_method_of_the_blocking_api(cluster):
    kv = leader_of(cluster).kv
    calls = {name for name in dir(type(kv)) if not name.startswith("_")} - {"aio", "state_hash"}
    assert calls == {name for name in dir(type(kv.aio)) if not name.startswith("_")}

    async def use() -> None:
        aio = kv.aio
        await aio.set(b"async", b"1", ex=1000)
        assert 1000 - HANG_S < await aio.ttl(b"async") <= 1000
        assert await aio.persist(b"async")
        assert await aio.ttl(b"async") == math.inf
        assert await aio.append(b"async", b"2") == 2
        assert await aio.expire(b"async", px=1_000_000)
        assert await aio.exists(b"async")
        assert await aio.expire(b"async", px=50)
        await asyncio.sleep(0.1)
        assert await aio.get_many([b"async"]) == [None]
        assert not await aio.exists(b"async")
        await aio.set_many({b"p": b"1", b"q": b"2"})
        assert await aio.delete(b"p", b"q") == 2

    asyncio.run(use())


def test_writes_right_after_a_leadership_transfer_succeed(cluster):
    """The writes wait until the new leader has caught up."""
    old = leader_of(cluster)
    target = followers_of(cluster)[0]
    old.kv.set(b"moving", b"0")
    old.engine.transfer_leadership(target.engine.member_id)
    assert [target.kv.increment(b"moving") for _ in range(20)] == list(range(1, 21))
    assert leader_of(cluster).kv.get(b"moving") == b"20"


def test_converged_members_have_the_same_state_hash(cluster):
    leader_of(cluster).kv.set(b"last", b"word")
    index = leader_of(cluster).linearizable_read()
    for follower in followers_of(cluster):
        assert follower.linearizable_read() >= index
    cluster.converge()
    assert len({store.state_hash for store in cluster.stores.values()}) == 1


def test_every_read_uses_a_quorum_when_leases_are_disabled():
    with LocalCluster(3, config=replace(STABLE, reads="read_index")) as cluster:
        coordinator = leader_of(cluster)
        assert coordinator.engine.lease_duration_ns == 0
        coordinator.kv.set(b"k", b"v")
        before = coordinator.engine.status().counters["reads"]
        for _ in range(5):
            assert coordinator.kv.get(b"k") == b"v"
            assert coordinator.try_lease_read() is None
        assert coordinator.engine.status().counters["reads"] == before + 5
        assert (coordinator.lease_remaining_ns, coordinator.engine.last_quorum_ack_ns) == (0, 0)
        index = coordinator.engine.applied_index
        assert (coordinator.engine.try_lease_read(), coordinator.engine.lease_read() >= index) == (None, True)


def test_closed_coordinator_rejects_async_calls_while_engine_is_open(cluster):
    leader = leader_of(cluster)
    second = Coordinator(leader.engine, close_engine=False)
    kv = second.kv.aio
    asyncio.run(kv.set(b"aio", b"before"))
    second.close()
    for call in (lambda: kv.get(b"aio"), lambda: kv.ttl(b"aio"), lambda: kv.set(b"aio", b"after")):
        with pytest.raises(Closed):
            asyncio.run(call())
    assert leader.kv.get(b"aio") == b"before"


def test_reads_and_writes_raise_closed_after_close():
    with LocalCluster(3) as cluster:
        coordinator = leader_of(cluster)
        coordinator.kv.set(b"k", b"v")
        wait_until(coordinator.try_lease_read)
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
