import contextlib
import itertools

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.redis_limits import long_time_limits
from tests.harness.timing import STABLE, without_sync

from .servers import client_of, redis_server


@pytest.fixture(autouse=True, scope="module")
def _long_time_limits():
    with long_time_limits():
        yield


@pytest.fixture(scope="module")
def cluster():
    """Three members with a stable leader.

    The tests compare expiry times with the source's to the millisecond, and each election under load sets the
    group's time back a little against the wall clock.
    """
    with LocalCluster(3, redis=True, config=without_sync(STABLE)) as running:
        yield running


@pytest.fixture
def member(cluster):
    """A client of a follower in an empty cluster."""
    with client_of(cluster.followers[0].engine) as client:
        client("FLUSHALL")
        client("FUNCTION FLUSH")
        yield client


@pytest.fixture
def start(tmp_path):
    """Start Redis servers and stop them after the test."""
    numbers = itertools.count()
    with contextlib.ExitStack() as stack:

        def started(program="redis-server", *options):
            return stack.enter_context(redis_server(program, tmp_path / f"server-{next(numbers)}", *options))

        yield started
