"""A call that waits in vain says what it waits for, in threads and in asyncio."""

from __future__ import annotations

import asyncio

import pytest
from tests.integration.cli.processes import wait_until
from tests.ports import free_addresses

import tenure
from tenure.errors import OutcomeUnknown, Timeout
from tenure.testing import Cluster

CALLS = {
    "set": lambda store: store.set("k", b"", timeout=0.02),
    "get": lambda store: store.get("k", timeout=0.02),
    "transaction": lambda store: store.run(lambda one: one.get("k"), timeout=0.02),
    "wait_for_leader": lambda store: store.engine.wait_for_leader(timeout=0.02),
    "aio.set": lambda store: asyncio.run(store.aio.set("k", b"", timeout=0.02)),
    "aio.get": lambda store: asyncio.run(store.aio.get("k", timeout=0.02)),
    "aio.wait_for_leader": lambda store: asyncio.run(store.engine.aio.wait_for_leader(timeout=0.02)),
}


def message_of(call, store):
    try:
        CALLS[call](store)
    except (Timeout, OutcomeUnknown) as error:
        return str(error)
    return ""


@pytest.fixture(scope="module")
def founder(tmp_path_factory):
    """One of two members that run, of three that have never met."""
    group = {"cluster": "shop", "members": free_addresses((1, 2, 3))}
    with (
        tenure.open(tmp_path_factory.mktemp("one"), member_id=1, **group) as store,
        tenure.open(tmp_path_factory.mktemp("two"), member_id=2, **group),
    ):
        yield store


@pytest.fixture(scope="module")
def survivor():
    with Cluster() as cluster:
        cluster.stop(2, graceful=False)
        cluster.stop(3, graceful=False)
        yield cluster.stores[1]


@pytest.mark.parametrize("call", CALLS)
def test_before_the_first_start_it_names_the_missing_founder(founder, call):
    sentence = "waiting for member 3 to found the group: the first start needs all members"
    wait_until(lambda: sentence in message_of(call, founder), sentence)


@pytest.mark.parametrize("call", CALLS)
def test_without_a_majority_it_names_the_unreachable_voters(survivor, call):
    sentence = "cannot reach members 2 and 3, and no call succeeds with fewer than 2 of the 3 voters"
    wait_until(lambda: sentence in message_of(call, survivor), sentence)
