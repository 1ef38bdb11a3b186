from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.harness.network import Network
from tests.harness.redis_limits import long_time_limits
from tests.harness.redis_server import RedisServer
from tests.harness.timing import SHORT_PROMISES

from .cluster import Member, Members, cluster

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@pytest.fixture(autouse=True, scope="module")
def _long_time_limits() -> Iterator[None]:
    with long_time_limits():
        yield


@pytest.fixture
def soon_busy() -> Iterator[None]:
    """No test waits a second to be told that a script is running."""
    with long_time_limits(busy_after_ms=50):
        yield


@pytest.fixture(params=[0, 2], ids=["loop", "threads"], scope="module")
def io_threads(request: pytest.FixtureRequest) -> int:
    """The number of I/O threads of a member. With 0, its loop serves the clients."""
    return int(request.param)


@pytest.fixture
def one(tmp_path: Path, io_threads: int) -> Iterator[Member]:
    """The leader of a group of one."""
    with cluster(tmp_path, 1, redis_io_threads=io_threads) as made:
        yield made.leader()


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory, io_threads: int) -> Iterator[Members]:
    """Three members for tests that break nothing."""
    with cluster(tmp_path_factory.mktemp("shared"), 3, redis_io_threads=io_threads) as made:
        yield made


@pytest.fixture
def trio(tmp_path: Path, io_threads: int) -> Iterator[Members]:
    """Three members that soon elect another leader when they are asked to."""
    with cluster(tmp_path, 3, SHORT_PROMISES, redis_io_threads=io_threads) as made:
        yield made


@pytest.fixture
def network() -> Iterator[Network]:
    with Network() as made:
        yield made


@pytest.fixture
def held_apart(tmp_path: Path, network: Network, io_threads: int) -> Iterator[Members]:
    """As `trio`, with links that can be held up."""
    with cluster(tmp_path, 3, SHORT_PROMISES, network=network, redis_io_threads=io_threads) as made:
        yield made


@pytest.fixture(scope="session")
def redis_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    """The port of a real redis-server."""
    with RedisServer(tmp_path_factory.mktemp("redis-server")) as server:
        yield server.port
