"""A member stays responsive when clients send huge counts, patterns or key lists."""

import time

import pytest
from tests.harness.speed import took_less
from tests.harness.waiting import wait_until
from tests.harness.wire import Error, Status, Wire, encode

lazy from .cluster import Member

TOO_LARGE = Error(b"ERR the reply would be too large: ask for less at once")


@pytest.mark.speed
@pytest.mark.parametrize(
    "command",
    [
        ("SRANDMEMBER", "set", -40_000_000),
        ("HRANDFIELD", "hash", -20_000_000, "WITHVALUES"),
        ("XREAD", "STREAMS", *["stream"] * 20_000, *["0"] * 20_000),
        ("EVAL", "local t = {('x'):rep(1e6)} t[2], t[3] = t, t return {unpack(t, 1, 1), t}", 0),
    ],
    ids=lambda command: command[0],
)
def test_a_command_stops_once_its_reply_is_too_large(one: Member, command: tuple[str | int, ...]):
    large = "v" * 100_000
    with Wire(one.port) as wire:
        wire.call("SADD", "set", large)
        wire.call("HSET", "hash", "field", large)
        wire.call("XADD", "stream", "*", "field", large * 10, *["f", "v"] * 20_000)
        before = time.process_time()
        wire.send(encode("PING", large * 3) + encode(*command))  # an earlier reply is still in the buffer
        assert wire.reply() == large.encode() * 3
        assert isinstance(wire.reply(), Error)
        took_less(time.process_time() - before, 4)
        assert wire.call("PING") == Status(b"PONG")


@pytest.mark.speed
def test_blpop_on_100000_keys_is_fast(one: Member):
    keys = [f"queue:{number}" for number in range(100_000)]
    with Wire(one.port) as many, Wire(one.port) as few, Wire(one.port) as wire:
        request = encode("BLPOP", *keys, 0)
        before = time.process_time()
        for count, (client, sent) in enumerate(((many, request), (few, encode("BLPOP", keys[7], 0))), 1):
            client.send(sent)
            wait_until(lambda count=count: one.core.gauges()["waiting"] == count)
        assert wire.run("SET other 1; FLUSHALL") == [Status(b"OK")] * 2  # wakes every key
        assert wire.call("RPUSH", keys[7], "first", "second") == 2
        assert (many.reply(), few.reply()) == ([b"queue:7", b"first"], [b"queue:7", b"second"])
        took_less(time.process_time() - before, 1.5)


def test_connection_commands_refuse_long_patterns_and_lists(one: Member):
    with Wire(one.port) as wire:
        for command in (("PSUBSCRIBE", "fine*"), ("PUBSUB", "CHANNELS")):
            assert b"a pattern has at most 4096 bytes" in bytes(wire.call(*command, "?" * 4097))  # type: ignore[arg-type]
        assert b"at most 10000 subscriptions" in bytes(wire.call("UNSUBSCRIBE", *["a"] * 10_001))  # type: ignore[arg-type]
        assert wire.call("COMMAND", "DOCS", *["xinfo"] * 10_001) == TOO_LARGE
        assert wire.call("PUBSUB", "NUMPAT") == 0
