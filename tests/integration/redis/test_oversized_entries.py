"""When a log entry is too large, only the request that caused it fails."""

import pytest
from tests.harness.wire import Error, Wire, encode

from . import cluster as clusters

UNIT = 1 << 20


@pytest.fixture(scope="module")
def group(tmp_path_factory):
    with clusters.cluster(tmp_path_factory.mktemp("refused"), 3, max_unit_bytes=UNIT) as made:
        yield made


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_no_op_writes_batched_with_an_oversized_write_succeed(group, role):
    with Wire(getattr(group, role)().port) as wire:
        for n in range(3):
            wire.call("SADD", "set", b"%d" % n * (UNIT // 2))
        alone = wire.call("SUNIONSTORE", "copy", "set")
        assert isinstance(alone, Error)
        for _ in range(5):
            wire.send(encode("DEL", "absent") + encode("SUNIONSTORE", "copy", "set") + encode("DEL", "copy"))
            assert [wire.reply() for _ in range(3)] == [0, alone, 0]
