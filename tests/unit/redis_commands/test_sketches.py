"""HyperLogLog against a real server."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from .beside import Beside

KEYS = [b"a", b"b", b"c"]


def request(dice: random.Random, things: int) -> list[bytes]:
    key, other = dice.choice(KEYS), dice.choice(KEYS)
    added = [b"%d" % dice.randrange(things) * dice.choice([1, 1, 3]) for _ in range(dice.choice([0, 1, 3, 200]))]
    return dice.choice(
        [
            [b"PFADD", key, *added],
            [b"PFADD", key, *added],
            [b"PFADD", key, b""],
            [b"PFCOUNT", key],
            [b"PFCOUNT", key, other, b"none"],
            [b"PFMERGE", key, other, b"none"],
            [b"DEL", key] if dice.random() < 0.1 else [b"TYPE", key],
            dice.choice([[b"SET", key, b"v"], [b"LPUSH", key, b"v"]]) if dice.random() < 0.02 else [b"TYPE", key],
        ]
    )


@pytest.mark.long(keep=2)
@pytest.mark.parametrize("things", [50, 3000, 10**9])
def test_replies_are_those_of_a_real_server(beside: Beside, things: int):
    dice = random.Random(things)
    for _ in range(1500):
        beside.call(*request(dice, things))


def test_values_move_between_both(beside: Beside):
    """With few elements and with many, to cover the sparse and the dense encoding."""
    for count in (3, 400, 50_000):
        beside.call(b"DEL", b"h")
        for begin in range(0, count, 1000):
            beside.call(b"PFADD", b"h", *(b"thing:%d" % i for i in range(begin, min(begin + 1000, count))))
        ours, theirs = (side(b"GET", b"h").split(b"\r\n", 1)[1][:-2] for side in (beside.ours.call, beside.theirs.call))
        beside.ours.call(b"SET", b"other", theirs)
        beside.theirs.call(b"SET", b"other", ours)
        beside.call(b"PFCOUNT", b"other")
        beside.call(b"PFADD", b"other", b"thing:1", b"one more")
        beside.call(b"PFCOUNT", b"other", b"h")


def test_a_damaged_value_is_refused(beside: Beside):
    beside.call(b"SET", b"h", b"HYLL\x01" + b"\0" * 10 + b"\x80" + b"\x7f")
    assert beside.ours.call(b"PFCOUNT", b"h").startswith(b"-INVALIDOBJ")
    assert beside.ours.call(b"PFADD", b"h", b"x").startswith(b"-INVALIDOBJ")
