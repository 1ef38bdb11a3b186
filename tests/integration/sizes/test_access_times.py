"""Each command updates the access time of the same keys as in redis-server."""

import dataclasses

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.redis_limits import long_time_limits
from tests.harness.timing import STABLE, without_sync
from tests.harness.wire import Wire
from tests.integration.migration.servers import redis_server

from .drawing import Sizes
from .pair import Pair
from .scene import Scene, requests_in
from .templates import DATA, FIELD_TTLS
from .walk import wire_to

IDLE_S = 10_000


def used(wire, keys):
    return [None if (idle_s := wire.call("OBJECT", "IDLETIME", key)) is None else idle_s < IDLE_S / 2 for key in keys]


@pytest.mark.long
def test_commands_reset_idle_time_of_the_same_keys_as_redis(tmp_path):
    """`maxmemory` is set because Redis otherwise shares small integer objects, and with them their idle time."""
    different, config = {}, without_sync(dataclasses.replace(STABLE, eviction_policy="allkeys-lru"))
    with (
        long_time_limits(),
        redis_server("redis-server", tmp_path, "--maxmemory", "1gb", "--maxmemory-policy", "allkeys-lru") as reference,
        LocalCluster(1, redis=True, config=config) as cluster,
        wire_to(cluster.leader) as ours,
        Wire(reference.port) as theirs,
    ):
        for number, template in enumerate([one for one in DATA if one not in FIELD_TTLS] * 10):
            sizes = Sizes(str(number), budget=512)
            scene = Scene(sizes, pair := Pair(ours, theirs, sizes))
            requests = [(mark, scene.expand(parts)) for mark, parts in requests_in(template)]
            for wire in (ours, theirs):
                for key in wire.call("KEYS", "*"):
                    wire.call("RESTORE", key, 0, wire.call("DUMP", key), "REPLACE", "IDLETIME", IDLE_S)
            replies = [pair.call(*words, mark=mark) for mark, words in requests]
            if (found := used(ours, scene.filled)) != (expected := used(theirs, scene.filled)):
                different[template] = f"{found}, not {expected}, with the replies {replies!r:.80}"
            for wire in (ours, theirs):
                wire.run("FLUSHALL; FUNCTION FLUSH")
    assert not different, "\n".join(map(": ".join, different.items()))
