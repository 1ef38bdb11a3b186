"""Keys, their expiry and renaming, compared with a real server."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from .beside import Beside

KEYS = [b"a", b"b", b"c", b""]
LIVES = [b"1000", b"100000", b"100000", b"0", b"-1", b"-100", b"x", b"1.0", b"9223372036854775807", b"9223372036854775"]
LIVES += [b"9223372036854776", b"-9223372036854775808", b"9223372036854775808", b"", b"99999999999", b"9999999999999"]


def request(dice: random.Random) -> list[bytes]:
    key, other = dice.choice(KEYS), dice.choice(KEYS)
    conditions = dice.sample([b"NX", b"xx", b"GT", b"Lt", b"bogus"], dice.choice([0, 0, 1, 1, 2]))
    life = dice.choice(LIVES)
    return dice.choice(
        [
            [b"SET", key, b"1"],
            [b"SET", key, b"v", b"EX", b"5000"],
            [b"DEL", key, other],
            [b"UNLINK", key],
            [b"EXISTS", key, other, key],
            [b"TOUCH", key, other],
            [b"TYPE", key],
            [b"DBSIZE"],
            [b"EXPIRE", key, life, *conditions],
            [b"PEXPIRE", key, life, *conditions],
            [b"EXPIREAT", key, life, *conditions],
            [b"PEXPIREAT", key, life, *conditions],
            [b"EXPIRETIME", key],
            [b"TTL", key],
            [b"PERSIST", key],
            [b"RENAME", key, other],
            [b"RENAMENX", key, other],
            [
                b"COPY",
                key,
                other,
                *dice.choice([[], [b"REPLACE"], [b"DB", b"3"], [b"DB", b"16"], [b"db"], [b"replace", b"DB", b"x"]]),
            ],
            [b"MOVE", key, dice.choice([b"0", b"3", b"16", b"x", b"-1"])],
            [b"SWAPDB", dice.choice([b"0", b"3", b"x"]), dice.choice([b"0", b"3", b"99", b"y"])],
            [b"FLUSHDB", *dice.choice([[], [b"ASYNC"], [b"sync"], [b"x"], [b"sync", b"async"]])]
            if dice.random() < 0.1
            else [b"GET", key],
            [b"FLUSHALL"] if dice.random() < 0.1 else [b"GETEX", key],
        ]
    )


@pytest.mark.parametrize("seed", range(4))
def test_replies_are_those_of_a_real_server(beside: Beside, seed: int):
    dice = random.Random(seed)
    for _ in range(3000):
        words = request(dice)
        if words[0] in (b"TTL", b"EXPIRETIME"):
            beside.call(*words, rounded=True)
        else:
            beside.call(*words)
