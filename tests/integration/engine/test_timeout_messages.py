"""A call that times out says what it was waiting for, in threads and in asyncio."""

import asyncio
from dataclasses import make_dataclass

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_addresses
from tests.harness.timing import FAILOVER
from tests.harness.waiting import wait_until

import tenure
from tenure.errors import OutcomeUnknown, Timeout

CALLS = {
    "set": lambda store: store.set("k", b"", timeout=0.02),
    "get": lambda store: store.get("k", timeout=0.02),
    "transaction": lambda store: store.run(lambda one: one.get("k"), timeout=0.02),
    "limit": lambda store: [store.limit("k", 5, per=60, timeout=0.02) for _ in range(2)],
    "settings": lambda store: store.settings("app/", make_dataclass("Model", []), timeout=0.02, strict=True),
    "wait_for_leader": lambda store: store.engine.wait_for_leader(timeout=0.02),
    "aio.set": lambda store: asyncio.run(store.aio.set("k", b"", timeout=0.02)),
    "aio.get": lambda store: asyncio.run(store.aio.get("k", timeout=0.02)),
    "aio.limit": lambda store: [asyncio.run(store.aio.limit("k", 5, per=60, timeout=0.02)) for _ in range(2)],
    "aio.wait_for_leader": lambda store: asyncio.run(store.engine.aio.wait_for_leader(timeout=0.02)),
}


def message_of(call, store):
    try:
        CALLS[call](store)
    except (Timeout, OutcomeUnknown) as error:
        return str(error)
    return ""


@pytest.fixture(scope="module")
def founders(tmp_path_factory):
    """Each kind of store, in a new three-member cluster whose third member never starts."""
    group = {"cluster": "shop", "members": free_addresses((1, 2, 3))}
    with (
        tenure.open(tmp_path_factory.mktemp("one"), member_id=1, redis="127.0.0.1:0", **group) as opened,
        tenure.open(tmp_path_factory.mktemp("two"), member_id=2, shared=True, **group) as shared,
        tenure.connect(opened.engine.redis_address) as connected,
    ):
        yield {"open": opened, "shared": shared, "connect": connected}


@pytest.fixture(scope="module")
def survivors():
    with (
        LocalCluster(redis=True, config=FAILOVER) as cluster,
        tenure.connect(cluster.engines[1].redis_address) as connected,
    ):
        cluster.kill(2)
        cluster.kill(3)
        yield {"open": cluster.stores[1], "connect": connected}


def cases(*kinds):
    return [(kind, call) for kind in kinds for call in CALLS if kind == "open" or "wait_for_leader" not in call]


@pytest.mark.parametrize(("kind", "call"), cases("open", "shared", "connect"))
def test_timeout_before_bootstrap_names_the_missing_member(founders, kind, call):
    sentence = "waiting for member 3 to found the group: for the first start, all members"
    wait_until(lambda: sentence in message_of(call, founders[kind]), sentence)


@pytest.mark.parametrize(("kind", "call"), cases("open", "connect"))
def test_timeout_without_a_majority_names_the_unreachable_voters(survivors, kind, call):
    sentence = "cannot reach members 2 and 3, and no call can succeed with fewer than 2 of the 3 voters"
    wait_until(lambda: sentence in message_of(call, survivors[kind]), sentence)


@pytest.mark.parametrize("call", ["get", "aio.get"])
def test_client_timeout_does_not_claim_a_responding_member_was_unreachable(survivors, call):
    def quoting():
        return "cannot reach members 2 and 3" in (message := message_of(call, survivors["connect"])) and message

    assert wait_until(quoting).startswith("no member could serve the call in time")
