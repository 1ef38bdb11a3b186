import contextlib
import itertools

import pytest

from tenure.testing import Cluster

from .servers import client_of, redis_server


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, redis=True) as running:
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
    """Starts Redis servers that end with the test."""
    numbers = itertools.count()
    with contextlib.ExitStack() as stack:

        def started(program="redis-server", *options):
            return stack.enter_context(redis_server(program, tmp_path / f"server-{next(numbers)}", *options))

        yield started
