"""Members that end with their test."""

import asyncio

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.timing import SHORT_PROMISES, STABLE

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


@pytest.fixture(params=["blocking", "asyncio"])
def call(request):
    """Calls either face."""
    if request.param == "blocking":
        return lambda member, *args, **kwargs: member.call(*args, **kwargs)
    return lambda member, *args, **kwargs: asyncio.run(member.aio.call(*args, **kwargs))
