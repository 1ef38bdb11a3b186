"""Fixtures for all tests of this folder."""

import asyncio

import pytest
from tests.harness.product_timeouts import long_grace_for_locks  # noqa: F401 - a fixture
from tests.integration.store.awaited import Awaited
from tests.integration.store.ways import WAYS


@pytest.fixture(scope="module", params=WAYS)
def way(request):
    return WAYS[request.param]


@pytest.fixture(scope="module")
def opened(way, tmp_path_factory):
    with way.open(tmp_path_factory.mktemp("way") / "data") as store:
        yield store


@pytest.fixture
def plain(opened):
    opened.delete(*opened.keys())
    return opened


@pytest.fixture(params=["blocking", "asyncio"])
def store(request, plain):
    with asyncio.Runner() as runner:
        yield plain if request.param == "blocking" else Awaited(plain.aio, runner.get_loop())
