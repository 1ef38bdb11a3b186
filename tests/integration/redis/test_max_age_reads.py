"""Reads with `max_age` see what their follower has answered to Redis clients (design 0014)."""

import asyncio
import contextlib
import math
import select
import warnings
from dataclasses import replace
from pathlib import Path

import pytest
from tests.harness.lagging import Lag
from tests.harness.ports import free_addresses
from tests.harness.proxy import port_of
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Status, Wire
from tests.integration.sharing.workers import OPEN, Worker

import tenure
from tenure._api.reads import replica_age_async
from tenure.config import UnsafeConfigWarning
from tenure.errors import Timeout

OK = Status(b"OK")
READ_IN_WORKER = "store.get('key', max_age=float('inf'), timeout=0)"


@pytest.fixture
def lag(network):
    return Lag(network, 1, 2)


@pytest.fixture
def stores(tmp_path, network, lag):
    """Three members, led by member 1. Member 2 has a Redis port, is shared, and has served no read with `max_age`."""
    addresses = free_addresses((1, 2, 3))
    with warnings.catch_warnings(action="ignore", category=UnsafeConfigWarning):
        config = replace(STABLE, tells_address=False)
    with contextlib.ExitStack() as stack:
        opened = {}
        for id in (3, 2, 1):
            group = {"cluster": "trio", "member_id": id, "members": network.seen_from(id, addresses), "config": config}
            served = {"shared": True, "redis": "127.0.0.1:0"} if id == 2 else {}
            opened[id] = stack.enter_context(tenure.open(tmp_path / str(id), **group, **served))
        opened[1]["key"] = b"old"
        assert opened[1].engine.leader == 1
        assert opened[2]["key"] == b"old"
        yield opened


@pytest.fixture
def follower(stores):
    return stores[2]


@pytest.fixture
def wire(follower):
    with Wire(port_of(follower.engine.redis_address)) as made:
        yield made.confirmed()


@pytest.fixture
def worker(tmp_path, follower):
    with Worker(tmp_path / "2") as made:
        made.do(OPEN)
        yield made


def every_read(store, **how):
    """Return a function for each way to read "key" with unlimited age."""
    how["max_age"] = math.inf
    return [
        lambda: store.get("key", **how),
        lambda: store.get(bytearray(b"key"), **how),  # the general path, in Python
        lambda: store.get_many(["key"], **how)[0],
        lambda: dict(store.items("key", **how))[b"key"],
        lambda: store.snapshot(**how).get("key"),
        lambda: asyncio.run(store.aio.get("key", **how)),
        lambda: asyncio.run(store.aio.snapshot(**how)).get("key"),
    ]


def count_slot_pages():
    return Path("/proc/self/maps").read_text().count("memfd:tenure-slots")


def check_reply_is_held(lag, wire):
    """Check that the follower has the leader's answer to the command of `wire`, but has not passed it on."""
    lag.wait_for_answer()
    assert not select.select([wire.socket], [], [], 0)[0]


@pytest.mark.parametrize(
    "command", ["SET key new", "MULTI; SET key new; EXEC", "EVAL \"redis.call('SET', 'key', 'new')\" 0"]
)
def test_first_read_does_not_miss_a_write_that_was_acknowledged_before_it_was_applied(follower, lag, wire, command):
    with lag.without_entries():
        wire.run(command)
        for read in every_read(follower, timeout=0.02):
            with pytest.raises(Timeout):
                read()
    assert {read() for read in every_read(follower)} == {b"new"}


def test_first_read_of_a_worker_does_not_miss_an_acknowledged_write(lag, wire, worker):
    with lag.without_entries():
        wire.run("SET key new")
        assert worker.do(READ_IN_WORKER)[:7] == "Timeout"
    wait_until(lambda: worker.do(READ_IN_WORKER) == b"new")


def test_first_read_does_not_miss_a_write_through_connect(follower, lag):
    with tenure.connect(follower.engine.redis_address, timeout=HANG_S) as connected:
        assert connected["key"] == b"old"
        with lag.without_entries():
            connected["key"] = b"new"
            with pytest.raises(Timeout):
                follower.get("key", max_age=math.inf, timeout=0.02)


def test_first_read_is_not_older_than_a_value_that_the_leader_gave_to_a_client(stores, follower, lag, wire):
    with lag.without_entries():
        stores[1]["key"] = b"new"
        assert wire.call("SET", "key", "other", "NX", "GET") == b"new"
        with pytest.raises(Timeout):
            follower.get("key", max_age=math.inf, timeout=0.02)


def test_first_read_works_in_an_outage_once_the_acknowledged_writes_are_applied(stores, follower, lag, wire):
    with lag.without_entries():
        wire.run("SET key new")
    assert follower["key"] == b"new"
    wire.run("GET key")  # takes another pass of the follower's loop, after the one that applied the write
    for id in (1, 3):
        stores[id].close(graceful=False)
    assert {read() for read in every_read(follower, timeout=0)} == {b"new"}


def test_after_the_first_read_writes_wait_and_reads_stay_in_memory(follower, lag, wire):
    assert follower.get("key", max_age=math.inf) == b"old"
    with lag.without_entries():
        wire.pipeline("SET key new")
        check_reply_is_held(lag, wire)
        assert {read() for read in every_read(follower, timeout=0)} == {b"old"}
    assert wire.reply() == OK
    assert {read() for read in every_read(follower, timeout=0)} == {b"new"}


@pytest.mark.parametrize("has_exited", [False, True], ids=["running", "exited"])
def test_read_of_a_worker_makes_writes_wait(follower, lag, wire, worker, has_exited):
    wait_until(lambda: worker.do(READ_IN_WORKER) == b"old")
    if has_exited:
        attached = count_slot_pages()
        worker.finish()
        wait_until(lambda: count_slot_pages() < attached, "the member detaches the worker")
    with lag.without_entries():
        wire.pipeline("SET key new")
        check_reply_is_held(lag, wire)
    assert wire.reply() == OK


def test_command_that_blocked_before_the_first_read_waits_too(stores, follower, lag, wire):
    wire.pipeline("BLPOP jobs 0")
    with Wire(port_of(follower.engine.redis_address)) as other:
        wait_until(lambda: b"blocked_clients:1" in other.call("INFO", "clients"))
        assert follower.get("key", max_age=math.inf) == b"old"
        with lag.without_entries():
            other.pipeline("RPUSH jobs job")
            check_reply_is_held(lag, wire)
    assert wire.reply() == [b"jobs", b"job"]


def test_other_reads_and_the_age_checks_of_watches_do_not_make_writes_wait(follower, lag, wire):
    assert follower.get("key") == follower.get("key", max_age=0) == follower.snapshot(max_age=0).get("key") == b"old"
    assert asyncio.run(replica_age_async(follower._backend, HANG_S)) is not None
    with lag.without_entries():
        assert wire.call("SET", "key", "new") == OK
        assert asyncio.run(replica_age_async(follower._backend, 10 * HANG_S)) > 0
