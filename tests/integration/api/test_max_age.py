"""Reads with `max_age` through a follower. `tests/faults/test_max_age.py` tests the bound under faults."""

import asyncio
import contextlib
import math
import os
import time
from dataclasses import replace
from fractions import Fraction

import pytest
from tests.harness.ports import free_addresses
from tests.harness.timing import NO_ELECTIONS, STABLE
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure.errors import Closed, ForkedProcess, InvalidArgument, Timeout

HOUR = 3600
FLAGS = {b"flags/a": b"1", b"flags/b": b"2"}


@contextlib.contextmanager
def pair(folder, *, shared=False, **settings):
    """Yield the leader and follower of a two-member group."""
    config = replace(STABLE, **settings)
    group = {"cluster": "pair", "members": free_addresses((1, 2)), "config": config}
    with (
        tenure.open(folder / "2", member_id=2, shared=shared, redis="127.0.0.1:0", **group) as follower,
        tenure.open(folder / "1", member_id=1, **group) as leader,
    ):
        follower.set_many(FLAGS)
        yield leader, follower


@pytest.fixture(params=[False, True], ids=["member", "attached"])
def stores(request, tmp_path):
    with pair(tmp_path, shared=request.param) as both:
        yield both


def age_in_memory(store):
    """Return the age of the local state. `timeout=0` prevents asking the leader."""
    with contextlib.suppress(Timeout):
        return store.snapshot(max_age=HOUR, timeout=0).age
    return math.inf


def check_every_read(store, **how):
    async def with_asyncio():
        assert await store.aio.get("flags/a", **how) == b"1"
        assert await store.aio.get_many(list(FLAGS), **how) == [b"1", b"2"]
        assert {key: value async for key, value in store.aio.items("flags/", **how)} == FLAGS

    assert store.get("flags/a", **how) == store.get(bytearray(b"flags/a"), **how) == b"1"
    assert store.get("flags/c", b"default", **how) == b"default"
    assert store.get_many(list(FLAGS), **how) == store.get_many(iter(FLAGS), **how) == [b"1", b"2"]
    assert dict(store.items("flags/", **how)) == FLAGS
    assert store.snapshot(**how).age <= how["max_age"]
    asyncio.run(with_asyncio())


def test_follower_serves_local_reads_within_max_age(stores):
    leader, follower = stores
    check_every_read(follower, max_age=0)
    assert follower.snapshot().age == leader.snapshot().age == 0
    leader.close(graceful=False)
    lost = time.monotonic()
    for max_age in (HOUR, float(HOUR), Fraction(HOUR), math.inf):
        check_every_read(follower, max_age=max_age)
    passed = time.monotonic() - lost
    assert passed < asyncio.run(follower.aio.snapshot(max_age=HOUR)).age < HOUR
    for read, argument in ((follower.get, "a"), (follower.get_many, ["a"]), (follower.items, "a")):
        with pytest.raises(Timeout):
            read(argument, max_age=passed, timeout=0.02)
    follower.close()
    with pytest.raises(Closed):
        follower.get("flags/a", max_age=HOUR)


@pytest.mark.parametrize("reads", ["lease", "read_index"])
def test_heartbeats_alone_keep_every_member_fresh(tmp_path, reads):
    with pair(tmp_path, reads=reads) as both:
        began = time.monotonic()
        for store in both:
            wait_until(lambda store=store: time.monotonic() - began > age_in_memory(store))
        assert both[1].engine.status().counters["reads"] == 0


def test_linearizable_read_resets_the_age_of_the_local_state(tmp_path):
    with pair(tmp_path, heartbeat_s=0.3) as (leader, follower):
        time.sleep(0.05)
        began = time.monotonic()
        follower.get("flags/a")
        leader.close(graceful=False)
        assert age_in_memory(follower) <= (time.monotonic() - began) * 8 / 7


def test_max_age_read_sees_own_writes_and_the_value_that_failed_a_conditional_write(stores):
    leader, follower = stores
    for number in range(30):
        assert follower.increment("n") == int(follower.get("n", max_age=HOUR))
        leader[f"taken/{number}"] = b"first"
        assert not follower.set_if_absent(f"taken/{number}", b"second")
        assert follower.get(f"taken/{number}", max_age=HOUR) == b"first"


def test_expired_key_stays_visible_only_within_max_age(stores):
    leader, follower = stores
    follower.set("short", b"lived", px=600)
    follower.get("flags/a")
    leader.close(graceful=False)
    last_known = follower.get("short", max_age=HOUR)  # None only if this machine stalled for the whole TTL
    time.sleep(0.65)  # the TTL runs out
    assert follower.get("short", max_age=HOUR, timeout=0) == last_known
    check_every_read(follower, max_age=HOUR, timeout=0)
    with pytest.raises(Timeout):
        follower.get("short", max_age=0.05, timeout=0.02)


def test_state_that_shows_an_expired_key_is_as_old_as_the_expiry_despite_a_lease(tmp_path):
    """This member ticks seldom, so an expired key usually stays for a while."""
    with tenure.open(tmp_path, config=replace(NO_ELECTIONS, tick_s=0.25, heartbeat_s=0.25)) as store:

        def age_with_an_expired_key():
            store.set("short", b"lived", px=10)
            time.sleep(0.05)
            with store.snapshot(max_age=HOUR) as state:
                return [state.age] if state.get("short") else []

        assert wait_until(age_with_an_expired_key)[0] >= 0.03


def test_max_age_works_remotely_and_invalid_values_are_rejected(tmp_path):
    with (
        pair(tmp_path) as (leader, follower),
        tenure.connect(follower.engine.redis_address, timeout=HANG_S) as connected,
    ):
        check_every_read(connected, max_age=HOUR)
        for store in (leader, follower, connected):
            for wrong in (-1, -0.5, math.nan, "1", True):
                for read, argument in ((store.get, "a"), (store.get_many, ["a"]), (store.items, "a")):
                    with pytest.raises(InvalidArgument, match="max_age"):
                        read(argument, max_age=wrong)


def test_max_age_read_raises_in_a_forked_child_and_after_close(tmp_path):
    with pair(tmp_path) as (_, follower):
        follower.get("flags/a")
        if (child := os.fork()) == 0:
            try:
                follower.get("flags/a", max_age=HOUR)
            except ForkedProcess:
                os._exit(0)
            finally:
                os._exit(1)
        assert os.waitpid(child, 0)[1] == 0
        follower.engine.close()
        with pytest.raises(Closed):
            follower.get("flags/a", max_age=HOUR)


def test_worker_started_during_an_outage_can_read_with_max_age(tmp_path):
    with pair(tmp_path, shared=True) as (leader, follower):
        follower.get("flags/a")
        leader.close(graceful=False)
        with tenure.open(tmp_path / "2", shared=True, config=STABLE) as newcomer:
            assert newcomer.get("flags/a", max_age=HOUR, timeout=0) == b"1"
