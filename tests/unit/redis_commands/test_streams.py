"""Compares streams and consumer groups with Redis."""

import random

import pytest
from tests.unit.redis_commands.comparison import INSTANTS

lazy from .comparison import Comparison

KEYS = [b"a", b"a", b"b", b"none"]
GROUPS = [b"g", b"g", b"h", b"nobody"]
CONSUMERS = [b"c1", b"c2", b"c3"]


class Ids:
    """Generates mostly increasing stream ids."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.top = 5
        self.given: list[bytes] = [b"1-1"]

    def new(self) -> bytes:
        self.top += self.rng.choice([0, 1, 1, 2])
        strange = [b"0-0", b"x", b"5-", b"-", b"+", b"1-x", b"3", b"0-1", b"7-*x", b"18446744073709551616"]
        plain = [b"%d-%d" % (self.top, self.rng.randrange(4)), b"%d" % self.top, b"%d-*" % self.top]
        return self.rng.choice(strange if self.rng.random() < 0.1 else plain)

    def note(self, reply: bytes) -> None:
        """Remember the id that XADD returned, so that later commands can use it."""
        if reply[:1] == b"$" and reply != b"$-1\r\n":
            self.given = [*self.given[-30:], reply.split(b"\r\n")[1]]

    def old(self) -> bytes:
        if self.rng.random() < 0.8:
            return self.rng.choice(self.given)
        ms = self.rng.randrange(max(0, self.top - 40), self.top + 2)
        return self.rng.choice([b"%d-%d" % (ms, self.rng.randrange(4)), b"%d-0" % ms, b"%d" % ms])

    def bound(self) -> bytes:
        strange = [b"(x", b"x", b"(-", b"((1", b"", b"(18446744073709551615-18446744073709551615", b"(0-0"]
        return (
            self.rng.choice(strange)
            if self.rng.random() < 0.05
            else self.rng.choice([b"-", b"+", self.old(), b"(" + self.old()])
        )


def some(rng: random.Random, *choices: list[bytes]) -> list[bytes]:
    return rng.choice([[], [], *choices])


def entries(rng: random.Random, ids: Ids) -> list[bytes]:
    key = rng.choice(KEYS[:3])
    fields = [
        b"f%d" % rng.randrange(9) if rng.random() < 0.99 else b"v" * 2000 for _ in range(rng.choice([2, 2, 4, 6]))
    ]
    exact = some(
        rng,
        [b"MAXLEN", b"%d" % rng.randrange(20, 90)],
        [b"MINID", b"=", ids.old()],
        [b"MAXLEN", b"-1"],
        [b"LIMIT", b"3"],
    )
    count = some(rng, [b"COUNT", b"%d" % rng.randrange(-1, 9)], [b"COUNT"], [b"count", b"x"])
    return rng.choice(
        [
            [b"XADD", key, ids.new(), *fields],
            [b"XADD", key, ids.new(), *fields],
            [b"XADD", key, ids.new(), *fields],
            [b"XADD", key, *exact, ids.new(), *fields],
            [b"XADD", rng.choice(KEYS), b"NOMKSTREAM", ids.new(), *fields[: rng.choice([1, 2])]],
            [b"XLEN", rng.choice(KEYS)],
            [b"XRANGE", key, ids.bound(), ids.bound(), *count],
            [b"XREVRANGE", key, ids.bound(), ids.bound(), *count],
            [b"XRANGE", rng.choice(KEYS), b"-", b"+"],
            [b"XDEL", rng.choice(KEYS), ids.old(), ids.old()],
            [b"XDEL", key, ids.old(), ids.new()],
            [b"XTRIM", rng.choice(KEYS), *(exact or [b"MAXLEN", b"50"])],
            [b"XREAD", *count, b"STREAMS", key, rng.choice(KEYS), ids.old(), rng.choice([ids.old(), b"$", b">"])],
            [b"XREAD", b"STREAMS", key, *some(rng, [b"0"], [b"0", b"0"])],
            [b"SET", key, b"v"] if rng.random() < 0.02 else [b"TYPE", key],
            [b"DEL", key] if rng.random() < 0.04 else [b"TYPE", key],
            [b"COPY", key, rng.choice(KEYS[:3]), b"REPLACE"] if rng.random() < 0.1 else [b"EXISTS", key],
            [
                b"XSETID",
                key,
                ids.new(),
                *some(rng, [b"ENTRIESADDED", b"%d" % rng.randrange(200)], [b"MAXDELETEDID", ids.old()]),
            ]
            if rng.random() < 0.2
            else [b"XINFO", b"STREAM", key],
        ]
    )


def groups(rng: random.Random, ids: Ids) -> list[bytes]:
    key, group, consumer = rng.choice(KEYS[:3]), rng.choice(GROUPS), rng.choice(CONSUMERS)
    count = some(rng, [b"COUNT", b"%d" % rng.randrange(-1, 5)])
    start = rng.choice([b"0", b"$", ids.old(), b"x"])
    idle = rng.choice([b"0", b"0", b"0", b"900000", b"-5", b"x"])
    times = [[b"IDLE", b"1000000"], [b"TIME", b"5"], [b"RETRYCOUNT", b"7"], [b"LASTID", ids.old()], [b"IDLE", b"x"]]
    options = some(rng, *times, [b"FORCE"], [b"JUSTID"], [b"FORCE", b"JUSTID"], [b"bogus"])
    read = some(rng, [b"ENTRIESREAD", b"%d" % rng.randrange(-2, 50)])
    return rng.choice(
        [
            [
                b"XGROUP",
                b"CREATE",
                rng.choice(KEYS[:3]),
                rng.choice(GROUPS[:3]),
                start,
                *some(rng, [b"MKSTREAM"]),
                *read,
            ],
            [b"XGROUP", b"SETID", key, group, start, *read],
            [b"XGROUP", b"DESTROY", key, group] if rng.random() < 0.1 else [b"XLEN", key],
            [b"XGROUP", b"CREATECONSUMER", key, group, consumer],
            [b"XGROUP", b"DELCONSUMER", key, group, consumer] if rng.random() < 0.2 else [b"XLEN", key],
            [b"XREADGROUP", b"GROUP", group, consumer, *count, b"STREAMS", key, b">"],
            [b"XREADGROUP", b"GROUP", group, consumer, *count, b"STREAMS", key, b">"],
            [
                b"XREADGROUP",
                b"GROUP",
                group,
                consumer,
                *count,
                *some(rng, [b"NOACK"]),
                b"STREAMS",
                key,
                b"b",
                b">",
                b">",
            ],
            [
                b"XREADGROUP",
                b"GROUP",
                group,
                consumer,
                *count,
                b"STREAMS",
                key,
                rng.choice([b"0", ids.old(), b"$", b"x"]),
            ],
            [b"XACK", key, group, ids.old(), ids.old()],
            [b"XPENDING", key, group],
            [b"XPENDING", key, group, ids.bound(), ids.bound(), b"%d" % rng.randrange(-1, 9), *some(rng, [consumer])],
            [b"XPENDING", key, group, b"IDLE", idle, b"-", b"+", b"9", *some(rng, [consumer], [b"stranger"])],
            [b"XCLAIM", key, group, consumer, idle, ids.old(), ids.old(), *options],
            [b"XCLAIM", key, group, consumer, idle, *(ids.old() for _ in range(9)), *options],
            [
                b"XAUTOCLAIM",
                key,
                group,
                consumer,
                idle,
                rng.choice([b"0", b"-", ids.old()]),
                *count,
                *some(rng, [b"JUSTID"]),
            ],
            [b"XINFO", b"GROUPS", rng.choice(KEYS)],
            [b"XINFO", b"CONSUMERS", key, group],
            [
                b"XINFO",
                b"STREAM",
                key,
                *some(rng, [b"FULL"], [b"FULL", b"COUNT", b"3"], [b"FULL", b"COUNT", b"0"], [b"x"]),
            ],
        ]
    )


@pytest.mark.long(keep=2)
@pytest.mark.system(keep=1)
@pytest.mark.parametrize("seed", range(6))
def test_random_commands_match_redis(both: Comparison, seed: int):
    rng = random.Random(seed)
    ids = Ids(rng)
    for _ in range(4000):
        words = rng.choice([entries, groups])(rng, ids)
        reply = both.call(*words, apart=INSTANTS.get(words[0]))
        if words[0] == b"XADD":
            ids.note(reply)


def test_auto_generated_ids_follow_the_clock_and_never_decrease(both: Comparison):
    call = both.ours.call
    assert call(b"XADD", b"s", b"*", b"f", b"v", now_ms=5000) == b"$6\r\n5000-0\r\n"
    assert call(b"XADD", b"s", b"*", b"f", b"v", now_ms=5000) == b"$6\r\n5000-1\r\n"
    assert call(b"XADD", b"s", b"9000-7", b"f", b"v") == b"$6\r\n9000-7\r\n"
    assert call(b"XADD", b"s", b"*", b"f", b"v", now_ms=6000) == b"$6\r\n9000-8\r\n"
    assert call(b"XTRIM", b"s", b"MAXLEN", b"~", b"1") == b":3\r\n"


def test_stream_with_thousands_of_pending_entries_matches_redis(both: Comparison):
    for i in range(1, 3000):
        both.call(b"XADD", b"s", b"%d-1" % i, b"f", b"%d" % i)
    both.call(b"XGROUP", b"CREATE", b"s", b"g", b"0")
    for i in range(30):
        both.call(b"XREADGROUP", b"GROUP", b"g", b"c%d" % (i % 3), b"COUNT", b"90", b"STREAMS", b"s", b">")
    for words in (
        [b"XPENDING", b"s", b"g"],
        [b"XINFO", b"GROUPS", b"s"],
        [b"XAUTOCLAIM", b"s", b"g", b"c0", b"0", b"500"],
    ):
        both.call(*words)
    both.call(b"XGROUP", b"DELCONSUMER", b"s", b"g", b"c1")
    both.call(b"XPENDING", b"s", b"g")
    both.call(b"XGROUP", b"DESTROY", b"s", b"g")
    both.call(b"XINFO", b"STREAM", b"s", apart=INSTANTS[b"XINFO"])


def test_xgroup_setid_accepts_plus_and_minus_but_create_does_not(both: Comparison) -> None:
    both.call(b"XADD", b"s", b"1-0", b"f", b"v")
    both.call(b"XGROUP", b"CREATE", b"s", b"g", b"$")
    for id in (b"+", b"-", b"(0"):
        both.call(b"XGROUP", b"CREATE", b"s", b"other", id)
        both.call(b"XGROUP", b"SETID", b"s", b"g", id)
        both.call(b"XREADGROUP", b"GROUP", b"g", b"c", b"STREAMS", b"s", b">")
