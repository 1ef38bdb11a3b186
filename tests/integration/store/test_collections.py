"""How the store API reads collections created by Redis clients."""

import pytest
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S

import tenure
from tenure.errors import InvalidArgument

redis = pytest.importorskip("redis")


def test_get_many_on_a_collection_raises_locally_but_returns_none_remotely(tmp_path):
    with tenure.open(tmp_path / "data", redis="127.0.0.1:0", config=STABLE) as member:
        address = member.engine.redis_address
        with redis.Redis.from_url(f"redis://{address}", socket_timeout=HANG_S) as client:
            client.rpush("queue", "job")
        for face in (member, member.json):
            with pytest.raises(InvalidArgument, match="collection"):
                face.get_many(["queue"])
        with tenure.connect(address, timeout=HANG_S) as connected:
            assert connected.get_many(["queue"]) == connected.json.get_many(["queue"]) == [None]
