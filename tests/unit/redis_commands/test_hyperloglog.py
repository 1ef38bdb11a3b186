"""Compares HyperLogLog with Redis."""

import random

import pytest

lazy from .comparison import Comparison

KEYS = [b"a", b"b", b"c"]


def request(rng: random.Random, things: int) -> list[bytes]:
    key, other = rng.choice(KEYS), rng.choice(KEYS)
    added = [b"%d" % rng.randrange(things) * rng.choice([1, 1, 3]) for _ in range(rng.choice([0, 1, 3, 200]))]
    return rng.choice(
        [
            [b"PFADD", key, *added],
            [b"PFADD", key, *added],
            [b"PFADD", key, b""],
            [b"PFCOUNT", key],
            [b"PFCOUNT", key, other, b"none"],
            [b"PFMERGE", key, other, b"none"],
            [b"DEL", key] if rng.random() < 0.1 else [b"TYPE", key],
            rng.choice([[b"SET", key, b"v"], [b"LPUSH", key, b"v"]]) if rng.random() < 0.02 else [b"TYPE", key],
        ]
    )


@pytest.mark.system(keep=2)
@pytest.mark.parametrize("things", [50, 3000, 10**9])
def test_random_commands_match_redis(both: Comparison, things: int):
    rng = random.Random(things)
    for _ in range(1500):
        both.call(*request(rng, things))


def test_hyperloglog_values_are_interchangeable_with_redis(both: Comparison):
    """Covers both the sparse and the dense encoding."""
    for count in (3, 400, 50_000):
        both.call(b"DEL", b"h")
        for begin in range(0, count, 1000):
            both.call(b"PFADD", b"h", *(b"thing:%d" % i for i in range(begin, min(begin + 1000, count))))
        ours, theirs = (side(b"GET", b"h").split(b"\r\n", 1)[1][:-2] for side in (both.ours.call, both.theirs.call))
        both.ours.call(b"SET", b"other", theirs)
        both.theirs.call(b"SET", b"other", ours)
        both.call(b"PFCOUNT", b"other")
        both.call(b"PFADD", b"other", b"thing:1", b"one more")
        both.call(b"PFCOUNT", b"other", b"h")


def test_corrupt_hyperloglog_is_rejected(both: Comparison):
    both.call(b"SET", b"h", b"HYLL\x01" + b"\0" * 10 + b"\x80" + b"\x7f")
    assert both.ours.call(b"PFCOUNT", b"h").startswith(b"-INVALIDOBJ")
    assert both.ours.call(b"PFADD", b"h", b"x").startswith(b"-INVALIDOBJ")
