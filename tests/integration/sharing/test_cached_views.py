"""A shared store caches its `aio` and `json` views, which must track takeovers, forks and closing."""

import asyncio
import os
import weakref
from unittest import mock

import pytest
from tests.harness.waiting import HANG_S

from tenure.errors import Closed


def test_aio_and_json_work_after_takeover_and_raise_after_close(holder, store):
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
def test_aio_and_json_can_be_patched_on_the_store_class(holder, store, name):
    with mock.patch(f"tenure.Store.{name}") as replacement:
        assert getattr(store, name) is replacement


def test_aio_and_json_work_after_fork(holder, store):
    store.json["plan"] = 1
    holder.do("import asyncio, os; before = store.json['plan'], asyncio.run(store.aio.get('plan'))")
    holder.do("if (child := os.fork()) == 0: os._exit(asyncio.run(store.aio.increment('plan')) + store.json['plan'])")
    assert os.waitstatus_to_exitcode(holder.do("os.waitpid(child, 0)[1]")) == 4


@pytest.mark.parametrize(("shared", "end"), [(True, "store.close()"), (False, "pass")])
def test_store_is_freed_without_the_cycle_collector(worker, shared, end):
    one = worker()
    one.do(f"import gc, weakref; gc.disable(); store = tenure.open(directory, shared={shared})")
    one.do(f"store.aio.json, store.json; find_store = weakref.ref(store); {end}; del store")
    assert one.do("find_store() is None") is True
