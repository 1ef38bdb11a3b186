lazy from collections.abc import Iterator
lazy from pathlib import Path

import pytest
from tests.harness.network import Network
from tests.harness.redis_limits import long_time_limits
from tests.harness.redis_server import RedisServer
from tests.harness.timing import SHORT_PROMISES

from .cluster import Member, Members, cluster


@pytest.fixture(autouse=True, scope="module")
def _long_time_limits() -> Iterator[None]:
    with long_time_limits():
        yield


@pytest.fixture
def soon_busy() -> Iterator[None]:
    """Make running scripts cause BUSY errors after 50 ms instead of a second."""
    with long_time_limits(busy_after_ms=50):
        yield


@pytest.fixture(params=[0, 2], ids=["loop", "threads"], scope="module")
def io_threads(request: pytest.FixtureRequest) -> int:
    """I/O threads per member. With 0, the main loop serves the clients."""
    return int(request.param)


@pytest.fixture
def one(tmp_path: Path, io_threads: int) -> Iterator[Member]:
    """The leader of a single-member cluster."""
    with cluster(tmp_path, 1, redis_io_threads=io_threads) as made:
        yield made.leader()


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory, io_threads: int) -> Iterator[Members]:
    """A three-member cluster shared by tests that inject no faults."""
    with cluster(tmp_path_factory.mktemp("shared"), 3, redis_io_threads=io_threads) as made:
        yield made


@pytest.fixture
def trio(tmp_path: Path, io_threads: int) -> Iterator[Members]:
    """A three-member cluster that can elect a new leader quickly."""
    with cluster(tmp_path, 3, SHORT_PROMISES, redis_io_threads=io_threads) as made:
        yield made


@pytest.fixture
def network() -> Iterator[Network]:
    with Network() as made:
        yield made


@pytest.fixture
def held_apart(tmp_path: Path, network: Network, io_threads: int) -> Iterator[Members]:
    """Like `trio`, but with links that can be blocked."""
    with cluster(tmp_path, 3, SHORT_PROMISES, network=network, redis_io_threads=io_threads) as made:
        yield made


@pytest.fixture(scope="session")
def redis_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    """The port of a real redis-server."""
    with RedisServer(tmp_path_factory.mktemp("redis-server")) as server:
        yield server.port
