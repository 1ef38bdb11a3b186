"""Batching requests into log entries never splits a request or makes another one fail."""

import pytest
from tests.harness.wire import Error, Status, Wire, encode

from . import cluster as clusters

OK = Status(b"OK")
UNIT = 1 << 20


@pytest.fixture(scope="module")
def group(tmp_path_factory):
    with clusters.cluster(tmp_path_factory.mktemp("batches"), 3, max_unit_bytes=UNIT) as made:
        yield made


@pytest.fixture(params=["leader", "follower"])
def wire(group, request):
    with Wire(getattr(group, request.param)().port) as made:
        made.call("FLUSHALL")
        yield made


def replies_to(wire, *commands):
    wire.send(b"".join(encode(*command) for command in commands))
    return [wire.reply() for _ in commands]


def test_batches_of_small_writes_respect_max_unit_bytes(tmp_path):
    with clusters.cluster(tmp_path, max_unit_bytes=4096) as made, Wire(made.leader().port) as wire:
        assert replies_to(wire, *(("SET", n, bytes(1500)) for n in range(200))) == [OK] * 200


def test_request_that_overflows_a_batch_succeeds_and_is_applied_once(wire):
    wire.run(f"SETRANGE small {UNIT // 8} x; SETRANGE large {UNIT - 2000} x")
    transaction = [("MULTI",), ("INCR", "n"), ("BITOP", "NOT", "b", "large"), ("EXEC",)]
    for n in range(1, 11):
        replies = replies_to(wire, ("BITOP", "NOT", "a", "small"), *transaction)
        assert (replies[0], replies[-1]) == (UNIT // 8 + 1, [n, UNIT - 1999])
        replies = replies_to(wire, ("BITOP", "NOT", "a", "small"), ("BITOP", "NOT", "b", "large"))
        assert replies == [UNIT // 8 + 1, UNIT - 1999]


def test_oversized_write_does_not_fail_neighboring_requests(wire):
    for n in range(3):
        wire.call("SADD", "set", b"%d" % n * (UNIT // 2))
    before, refused, after = replies_to(wire, ("INCR", "n"), ("SUNIONSTORE", "copy", "set"), ("INCR", "n"))
    assert (before, type(refused), after, wire.call("EXISTS", "copy")) == (1, Error, 2, 0)


def test_script_that_yields_after_a_large_write_uses_one_log_entry(group):
    pytest.importorskip("lupa")
    leader = group.leader()
    script = "redis.call('SET', 'first', ARGV[1]) for i = 1, 5e6 do end return redis.call('SET', 'second', 1)"
    with Wire(leader.port) as wire:
        wire.call("SET", "earlier", 1)
        index = leader.machine.index
        assert wire.call("EVAL", script, 0, bytes(600_000)) == OK
        assert leader.machine.index == index + 1
