"""Store writes go through overridden or patched methods."""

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


def test_writes_call_methods_overridden_in_subclasses(tmp_path):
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
def test_writes_call_methods_patched_after_first_use(tmp_path, method, on_class):
    with Coordinator(open_engine(tmp_path)) as coordinator:
        write_both_ways(coordinator.kv)
        owner, name = PATCHES[method](coordinator)
        owner = type(owner) if on_class else owner
        with mock.patch.object(owner, name, autospec=True, side_effect=getattr(owner, name)) as patched:
            write_both_ways(coordinator.kv)
        assert patched.call_count == 1


def test_writes_use_an_aio_attribute_replaced_after_first_use(tmp_path):
    with Coordinator(open_engine(tmp_path)) as coordinator:
        write_both_ways(coordinator.kv)
        with mock.patch.object(coordinator.engine, "aio", wraps=coordinator.engine.aio) as wrapper:
            write_both_ways(coordinator.kv)
        assert wrapper.propose.call_count == 1


class WithoutLeaseReads:
    """Hides the engine's lease, so that the coordinator manages its own."""

    def __init__(self, engine):
        self.engine = engine
        self.lease_duration_ns = engine.lease_duration_ns
        self.register_leader_loss_callback = engine.register_leader_loss_callback

    applied_index = property(lambda self: self.engine.applied_index)
    try_lease_read = None

    def __getattr__(self, name):
        return getattr(self.engine, name)


@pytest.mark.parametrize("keeps_the_lease", [False, True])
def test_calls_use_an_engine_replaced_after_first_use(tmp_path, keeps_the_lease):
    engine = open_engine(tmp_path)
    with Coordinator(WithoutLeaseReads(engine) if keeps_the_lease else engine) as coordinator:
        assert (coordinator._own_lease is not None) == keeps_the_lease
        write_both_ways(coordinator.kv)
        with mock.patch.object(coordinator, "engine", wraps=engine) as wrapper:
            assert (coordinator.kv.increment("n"), asyncio.run(coordinator.kv.aio.increment("n"))) == (3, 4)
            coordinator.linearizable_read()
            asyncio.run(coordinator.aio.linearizable_read())
        called = [name for name, _, _ in wrapper.method_calls]
        assert called == ["propose", "aio.propose", "linearizable_read", "aio.linearizable_read"]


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
