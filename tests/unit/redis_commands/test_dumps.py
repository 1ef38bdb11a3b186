"""DUMP and RESTORE must be compatible with Redis in both directions."""

import random

import pytest

from tenure._redis.encodings.rdb import sealed

from .comparison import INSTANTS
lazy from .comparison import Comparison

WORDS = [
    b"",
    b"0",
    b"-1",
    b"12",
    b"127",
    b"128",
    b"-4096",
    b"70000",
    b"-9000000",
    b"99999999999",
    b"007",
    b"word",
    b"\0\r\n",
]
WORDS += [b"x" * 63, b"x" * 64, b"long " * 30, b"y" * 5000, b"-9223372036854775808"]


def fill(both: Comparison, rng: random.Random, count: int) -> dict[bytes, list[bytes]]:
    """Create keys of every type. Return the command that reads each one."""
    some = [rng.choice(WORDS) if rng.random() < 0.3 else b"%d" % rng.randrange(10**6) for _ in range(count)]
    numbers = [b"%d" % rng.randrange(-(10 ** rng.choice([2, 6, 12])), 10**6) for _ in range(count)]
    for word in WORDS:
        both.call(b"SET", b"string:" + word, word)
    both.call(b"RPUSH", b"list", *some)
    both.call(b"SADD", b"set", *some)
    both.call(b"SADD", b"integers", *numbers)
    both.call(b"HSET", b"hash", *(part for word in some for part in (word, rng.choice(WORDS))))
    both.call(
        b"ZADD", b"scores", *(part for word in some for part in (rng.choice([b"1", b"-inf", b"2.25", b"1e99"]), word))
    )
    for i in range(1, count + 1):
        fields = [b"a", rng.choice(WORDS), b"b", b"%d" % i][: rng.choice([2, 4, 4, 4])]
        both.call(b"XADD", b"stream", b"%d-%d" % (i * 7, i % 3), *fields)
    both.call(b"XDEL", b"stream", b"7-1", b"21-0", b"%d-%d" % (count * 7, count % 3))
    for group in (b"g", b"h"):
        both.call(b"XGROUP", b"CREATE", b"stream", group, b"0")
        for consumer in (b"c2", b"c1", b"c2"):
            both.call(
                b"XREADGROUP", b"GROUP", group, consumer, b"COUNT", b"%d" % (count // 4), b"STREAMS", b"stream", b">"
            )
    return {
        **{b"string:" + word: [b"GET"] for word in WORDS},
        b"list": [b"LRANGE", b"0", b"-1"],
        b"set": [b"SMEMBERS"],
        b"integers": [b"SMEMBERS"],
        b"hash": [b"HGETALL"],
        b"scores": [b"ZRANGE", b"0", b"-1", b"WITHSCORES"],
        b"stream": [b"XRANGE", b"-", b"+"],
    }


def payload(reply: bytes) -> bytes:
    return reply.split(b"\r\n", 1)[1][:-2]


@pytest.mark.system(keep=2)
@pytest.mark.parametrize("count", [3, 40, 900])
def test_dumps_of_every_type_are_interchangeable_with_redis(both: Comparison, count: int):
    shown = fill(both, random.Random(count), count)
    for key, (command, *rest) in shown.items():
        ours, theirs = (payload(side.call(b"DUMP", key)) for side in (both.ours, both.theirs))
        assert both.ours.call(b"RESTORE", b"moved", b"0", theirs, b"REPLACE") == b"+OK\r\n", key
        assert both.theirs.call(b"RESTORE", b"moved", b"0", ours, b"REPLACE") == b"+OK\r\n", key
        both.call(command, b"moved", *rest, sorted_reply=command in (b"SMEMBERS", b"HGETALL"))
    both.call(b"XINFO", b"STREAM", b"moved", b"FULL", b"COUNT", b"0", apart=INSTANTS[b"XINFO"])
    for group in (b"g", b"h"):
        both.call(b"XPENDING", b"moved", group)
    both.call(b"XADD", b"moved", b"999999-1", b"a", b"1", b"b", b"2")
    both.call(b"XDEL", b"moved", b"14-2", b"28-1")
    both.call(b"XREADGROUP", b"GROUP", b"g", b"c1", b"STREAMS", b"moved", b">")
    both.call(b"XRANGE", b"moved", b"-", b"+")


def test_restore_options_and_errors_match_redis(both: Comparison):
    both.call(b"SET", b"k", b"v")
    dump = payload(both.theirs.call(b"DUMP", b"k"))
    for words in (
        [b"k", b"0", dump], [b"new", b"-1", dump], [b"new", b"x", dump], [b"new", b"0", dump[:-1]], [b"new", b"0", b""],
        [b"new", b"0", dump, b"bogus"], [b"k", b"100000", dump, b"REPLACE"], [b"gone", b"5", dump, b"ABSTTL"],
        [b"new", b"0", dump, b"IDLETIME", b"5"], [b"k", b"0", dump[:-1], b"replace"],
    ):  # fmt: skip
        both.call(b"RESTORE", *words)
        for key in (b"k", b"new", b"gone"):
            both.call(b"GET", key)
            both.call(b"TTL", key, rounded=True)
    both.call(b"DUMP", b"none")


def test_failed_restore_of_a_corrupt_dump_keeps_the_old_value(both: Comparison):
    """The checksum is recomputed, so the corrupt bytes reach the parser."""
    rng = random.Random(7)
    call = both.ours.call
    for key in fill(both, rng, 40):
        whole = payload(both.theirs.call(b"DUMP", key))[:-10]
        for _ in range(300):
            bytes_ = bytearray(whole)
            for _ in range(rng.choice([1, 1, 3])):
                bytes_[rng.randrange(len(bytes_))] = rng.randrange(256)
            damaged = sealed(bytes(bytes_[: rng.choice([len(bytes_), rng.randrange(len(bytes_) + 1)])]))
            call(b"SET", b"t", b"before")
            reply = call(b"RESTORE", b"t", b"0", damaged, b"REPLACE")
            assert reply == b"+OK\r\n" or (reply[:1] == b"-" and call(b"GET", b"t") == b"$6\r\nbefore\r\n")
