"""Fixtures for the tests of replicated classes."""

import asyncio
import sys
import types

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.timing import SHORT_PROMISES, STABLE

from tenure.engine._machines.checkpoints import Checkpoints
from tenure.replicated import Replicated

from .stock import Stock


@pytest.fixture
def stock(tmp_path):
    with Replicated(Stock, tmp_path / "stock", config=STABLE) as member:
        yield member


@pytest.fixture
def three():
    with LocalCluster(3, machine=Stock, config=SHORT_PROMISES) as cluster:
        yield cluster


@pytest.fixture
def without_checkpoints(monkeypatch):
    """Makes a restart or a rollback replay all calls, as it does for a large state."""
    monkeypatch.setattr(Checkpoints, "renew", lambda *_: None)


@pytest.fixture(params=["blocking", "asyncio"])
def call(request):
    """Calls a command through the blocking or the asyncio API."""
    if request.param == "blocking":
        return lambda member, *args, **kwargs: member.call(*args, **kwargs)
    return lambda member, *args, **kwargs: asyncio.run(member.aio.call(*args, **kwargs))


@pytest.fixture
def deploy(monkeypatch):
    """Simulates a deployment by loading source as a new `service` module, after applying (old, new) edits."""

    def run(source, *changes):
        monkeypatch.setitem(sys.modules, "service", module := types.ModuleType("service"))
        del module.__spec__  # if it is None, Python 3.15 warns whenever it formats a traceback through this module
        for old, new in changes:
            assert old in source
            source = source.replace(old, new)
        exec(
            compile("from tenure.replicated import command, local" + source, "service", "exec", dont_inherit=True),
            vars(module),
        )
        return module

    return run
