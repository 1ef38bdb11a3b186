"""Fixtures for all tests of this folder."""

import asyncio
from pathlib import Path
from unittest import mock

import pytest
from tests.harness.product_timeouts import long_grace_for_locks  # noqa: F401 - a fixture
from tests.integration.store.awaited import Awaited
from tests.integration.store.ways import WAYS, shared_groups

from tenure._api.checked_state import CheckedState


@pytest.fixture(scope="module", autouse=True)
def _share_groups(tmp_path_factory):
    shared_groups.folders = tmp_path_factory


@pytest.hookimpl(trylast=True)
def pytest_runtest_teardown(nextitem):
    """Stop the shared members when the run leaves this folder, since even idle ones use processor time."""
    if nextitem is None or nextitem.path.parent != Path(__file__).parent:
        shared_groups.close()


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


@pytest.fixture
def without_pins():
    """Put readers without a copy into the same position as after their member has dropped their pin."""
    with mock.patch.object(CheckedState, "pin") as pin:
        yield pin
