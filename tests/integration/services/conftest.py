"""A cluster shared by each test module, and fixtures for each kind of store."""

import contextlib

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.product_timeouts import lengthen
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S

import tenure


@pytest.fixture(autouse=True)
def long_timeouts():
    """Lengthens the internal timeouts. Outage tests restore them with `undo()`."""
    with pytest.MonkeyPatch.context() as patch:
        lengthen(patch)
        yield patch


@pytest.fixture(scope="module")
def cluster():
    with LocalCluster(3, redis=True) as running:
        yield running


@pytest.fixture
def addresses(cluster):
    cluster.leader.delete(*cluster.leader.keys())
    return ",".join(engine.redis_address for engine in cluster.engines.values())


@pytest.fixture
def connect(addresses):
    """A connection factory. Each connection has its own rate limiter and schedules, like a separate process."""
    with contextlib.ExitStack() as stack:
        yield lambda: stack.enter_context(tenure.connect(addresses, timeout=HANG_S))


@pytest.fixture(params=["open", "shared", "connect"])
def store(request, tmp_path):
    if request.param == "connect":
        yield request.getfixturevalue("connect")()
    else:
        with tenure.open(tmp_path / "data", shared=request.param == "shared", config=STABLE) as opened:
            yield opened
