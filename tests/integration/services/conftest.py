"""One cluster for each file, and each kind of store in front of it."""

import contextlib

import pytest

import tenure
from tenure.testing import Cluster


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, redis=True) as running:
        yield running


@pytest.fixture
def addresses(cluster):
    cluster.leader.delete(*cluster.leader.keys())
    return ",".join(engine.redis_address for engine in cluster.engines.values())


@pytest.fixture
def connect(addresses):
    """Makes connections. Each has its own limits and schedules, as a process does."""
    with contextlib.ExitStack() as stack:
        yield lambda: stack.enter_context(tenure.connect(addresses))


@pytest.fixture(params=["open", "shared", "connect"])
def store(request, tmp_path):
    if request.param == "connect":
        yield request.getfixturevalue("connect")()
    else:
        with tenure.open(tmp_path / "data", shared=request.param == "shared") as opened:
            yield opened
