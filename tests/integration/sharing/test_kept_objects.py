"""A shared store keeps its `aio` and `json` objects, and they follow whatever happens to the store."""

import asyncio
import os
import weakref
from unittest import mock

import pytest
from tests.harness.waiting import HANG_S

from tenure.errors import Closed


def test_they_follow_a_takeover_and_a_close(holder, store):
    find_aio, json = weakref.ref(store.aio), store.json
    aio = find_aio()
    json["plan"] = 1
    assert (json["plan"], asyncio.run(aio.get("plan"))) == (1, b"1")
    holder.kill()
    assert asyncio.run(aio.increment("plan", timeout=HANG_S)) == 2
    assert (json["plan"], asyncio.run(aio.get("plan"))) == (2, b"2")
    assert store.aio is aio
    assert store.json is json
    store.close()
    for read in (json.get, store.json.get, lambda key: asyncio.run(store.aio.get(key))):
        with pytest.raises(Closed):
            read("plan")


@pytest.mark.parametrize("name", ["aio", "json"])
def test_a_patch_of_the_public_class_replaces_them(holder, store, name):
    with mock.patch(f"tenure.Store.{name}") as replacement:
        assert getattr(store, name) is replacement


def test_they_follow_a_fork(holder, store):
    store.json["plan"] = 1
    holder.do("import asyncio, os; before = store.json['plan'], asyncio.run(store.aio.get('plan'))")
    holder.do("if (child := os.fork()) == 0: os._exit(asyncio.run(store.aio.increment('plan')) + store.json['plan'])")
    assert os.waitstatus_to_exitcode(holder.do("os.waitpid(child, 0)[1]")) == 4


@pytest.mark.parametrize(("shared", "end"), [(True, "store.close()"), (False, "pass")])
def test_a_closed_shared_store_and_a_forgotten_plain_one_need_no_garbage_collection(worker, shared, end):
    one = worker()
    one.do(f"import gc, weakref; gc.disable(); store = tenure.open(directory, shared={shared})")
    one.do(f"store.aio.json, store.json; find_store = weakref.ref(store); {end}; del store")
    assert one.do("find_store() is None") is True
