import contextlib
import itertools

import pytest
from tests.harness.waiting import SLOWDOWN

from tenure import Config
from tenure._redis.connections import edge
from tenure.testing import Cluster

from .servers import client_of, redis_server


@pytest.fixture(scope="module")
def cluster():
    """Three members with the default limits, or with longer ones if they are instrumented.

    They should keep their leader. The tests compare dates of expiry with the source's to the millisecond, and each
    election under load sets the group's time back a little against the wall clock.
    """
    config = Config(election_timeout_s=1.0 * SLOWDOWN, call_timeout_s=10.0 * SLOWDOWN)
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(edge.DEFAULTS, "time_limit_ns", edge.DEFAULTS["time_limit_ns"] * SLOWDOWN)
        running = Cluster(3, redis=True, config=config)
    with running:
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
