lazy from collections.abc import Iterator

import pytest

from .comparison import Comparison, RealServer


@pytest.fixture(scope="session")
def real_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealServer]:
    with RealServer(tmp_path_factory.mktemp("redis")) as server:
        yield server


@pytest.fixture(params=[2, 3], ids=["resp2", "resp3"])
def both(real_server: RealServer, request: pytest.FixtureRequest) -> Comparison:
    """Our store and a redis-server, both empty."""
    return Comparison(real_server, request.param)
