"""The stores and seeds of the property tests.

By default a test tries a few fixed seeds. `TENURE_SEARCH_SEED` selects the first seed, and with `TENURE_SEARCH_SECONDS`
each test tries further seeds for that long.
"""

import contextlib
import itertools
import os
import time

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_port
from tests.harness.timing import STABLE, settings_of
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.sharing.workers import Worker, keepers
from tests.integration.store.ways import WAYS

import tenure


@contextlib.contextmanager
def in_cluster(kind, folder):
    with LocalCluster(3, directory=folder, redis=True) as cluster:
        address = cluster.followers[1].engine.redis_address
        if kind == "connection":
            with tenure.connect(cluster.followers[0].engine.redis_address, timeout=HANG_S) as store:
                yield store, address
        else:
            yield cluster.leader if kind == "leader" else cluster.followers[0], address


@contextlib.contextmanager
def in_worker(kind, folder):
    address = f"127.0.0.1:{free_port()}"
    with Worker(folder) as holder:
        config = f"tenure.Config(**{settings_of(STABLE)})"
        holder.do(f"store = tenure.open(directory, shared=True, redis={address!r}, config={config})")
        with tenure.open(folder, shared=True, redis=address, config=STABLE) as store:
            assert store.holder_pid == holder.pid
            yield store, address
    wait_until(lambda: not keepers(folder))


@contextlib.contextmanager
def without_redis(kind, folder):
    with WAYS[kind].open(folder) as store:
        yield store, None


KINDS = {
    "leader": in_cluster,
    "follower": in_cluster,
    "worker": in_worker,
    "connection": in_cluster,
    "postgresql": without_redis,
    "memory": without_redis,
}


@pytest.fixture(params=KINDS)
def kind(request):
    return request.param


@pytest.fixture
def deployment(kind, tmp_path):
    """A store, and an address at which Redis clients reach the same data, or None."""
    with KINDS[kind](kind, tmp_path / "data") as opened:
        yield opened


@pytest.fixture
def search():
    """Return a function that calls `attempt(seed)` for `count` seeds, or for the configured time."""

    def run(attempt, count):
        first = int(os.environ.get("TENURE_SEARCH_SEED", "1"))
        deadline = time.monotonic() + float(os.environ.get("TENURE_SEARCH_SECONDS", "0"))
        for tried, seed in enumerate(itertools.count(first)):
            if tried >= count and time.monotonic() > deadline:
                print(f"seeds {first} to {seed - 1} passed")
                return
            try:
                attempt(seed)
            except BaseException as error:
                error.add_note(f"to repeat this, set TENURE_SEARCH_SEED={seed}")
                raise

    return run
