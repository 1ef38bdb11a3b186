"""A write of the store reaches the methods that a program has overridden or patched."""

from __future__ import annotations

import asyncio
from functools import cached_property
from unittest import mock

import pytest
from tests.harness.timing import STABLE

from tenure._store.machine import KeyValueMachine
from tenure.coordinator import Coordinator
from tenure.engine import NativeEngine
from tenure.engine.aio import AsyncEngine
from tenure.errors import Closed


def open_engine(directory, kind=NativeEngine):
    members = {1: "127.0.0.1:0"}
    return kind(KeyValueMachine(), directory=directory, cluster_id="test", member_id=1, members=members, config=STABLE)


def write_both_ways(kv):
    before = int(kv.get("n") or 0)
    assert (kv.increment("n"), asyncio.run(kv.aio.increment("n"))) == (before + 1, before + 2)


def test_subclasses_are_called(tmp_path):
    seen = []

    class OwnCoordinator(Coordinator):
        def dispatch_once(self, request, **how):
            seen.append("dispatch_once")
            return super().dispatch_once(request, **how)

    class OwnAsyncEngine(AsyncEngine):
        async def propose(self, data, **how):
            seen.append("aio.propose")
            return await super().propose(data, **how)

    class OwnEngine(NativeEngine):
        @cached_property
        def aio(self):
            return OwnAsyncEngine(self._calls)

        def propose(self, data, **how):
            seen.append("propose")
            return super().propose(data, **how)

    with OwnCoordinator(open_engine(tmp_path, OwnEngine)) as coordinator:
        write_both_ways(coordinator.kv)
    assert seen == ["dispatch_once", "propose", "aio.propose"]


PATCHES = {
    "dispatch_once": lambda coordinator: (coordinator, "dispatch_once"),
    "propose": lambda coordinator: (coordinator.engine, "propose"),
    "aio.propose": lambda coordinator: (coordinator.engine.aio, "propose"),
}


@pytest.mark.parametrize("on_class", [False, True])
@pytest.mark.parametrize("method", PATCHES)
def test_a_method_that_is_patched_later_is_called(tmp_path, method, on_class):
    with Coordinator(open_engine(tmp_path)) as coordinator:
        write_both_ways(coordinator.kv)
        owner, name = PATCHES[method](coordinator)
        owner = type(owner) if on_class else owner
        with mock.patch.object(owner, name, autospec=True, side_effect=getattr(owner, name)) as patched:
            write_both_ways(coordinator.kv)
        assert patched.call_count == 1


def test_an_aio_that_is_replaced_later_is_called(tmp_path):
    with Coordinator(open_engine(tmp_path)) as coordinator:
        write_both_ways(coordinator.kv)
        with mock.patch.object(coordinator.engine, "aio", wraps=coordinator.engine.aio) as wrapper:
            write_both_ways(coordinator.kv)
        assert wrapper.propose.call_count == 1


def test_a_closed_coordinator_refuses_writes_to_its_open_engine(tmp_path):
    with open_engine(tmp_path) as engine:
        with Coordinator(engine, close_engine=False) as coordinator:
            kv = coordinator.kv
            write_both_ways(kv)
        with pytest.raises(Closed, match="coordinator"):
            kv.increment("n")
        with pytest.raises(Closed, match="coordinator"):
            asyncio.run(kv.aio.increment("n"))
        assert Coordinator(engine).kv["n"] == b"2"
