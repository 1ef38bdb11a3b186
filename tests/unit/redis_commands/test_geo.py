"""The GEO commands, compared with a real server."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from .beside import Beside

NAMES = [b"p%d" % i for i in range(300)]
UNITS = [b"m", b"km", b"KM", b"ft", b"mi"]


def place(dice: random.Random) -> list[bytes]:
    """Random coordinates: many around one town, others anywhere, including the poles and the date line."""
    if dice.random() < 0.01:
        return dice.choice([[b"181", b"0"], [b"0", b"86"], [b"x", b"0"], [b"0", b""]])
    longitude, latitude = dice.choice(
        [
            (dice.gauss(13.4, 0.5), dice.gauss(52.5, 0.3)),
            (dice.uniform(-180, 180), dice.uniform(-85, 85)),
            (dice.choice([-1, 1]) * dice.uniform(179, 180), dice.uniform(-20, 20)),
            (dice.uniform(-180, 180), dice.choice([-1, 1]) * dice.uniform(83, 85)),
        ]
    )
    return [b"%.8f" % longitude, b"%.8f" % latitude]


def some(dice: random.Random, *choices: list[bytes]) -> list[bytes]:
    return dice.choice([[], *choices])


def request(dice: random.Random) -> list[bytes]:
    one, other = dice.choice(NAMES), dice.choice(NAMES)
    unit = dice.choice(UNITS) if dice.random() < 0.97 else b"parsec"
    radius, height = (b"%.3f" % (10 ** dice.uniform(-1, 4.2)) for _ in range(2))
    shape = dice.choice(
        [[b"BYRADIUS", radius, unit], [b"BYBOX", radius, height, unit], [b"BYBOX", radius, radius, b"km"]]
    )
    middle = dice.choice([[b"FROMMEMBER", one], [b"FROMLONLAT", *place(dice)]])
    more = dice.sample([b"WITHCOORD", b"WITHDIST", b"WITHHASH"], dice.randrange(4))
    order = some(dice, [b"ASC"], [b"DESC"], [b"COUNT", b"3"], [b"COUNT", b"0"], [b"ANY"], [b"COUNT", b"5", b"DESC"])
    words = [middle, shape, more, order]
    dice.shuffle(words)
    options = [word for part in words for word in part]
    key = b"none" if dice.random() < 0.03 else b"g"
    return dice.choice(
        [
            [b"GEOADD", b"g", *some(dice, [b"NX"], [b"XX", b"CH"], [b"NX", b"XX"]), *place(dice), one],
            [b"GEOADD", b"g", *place(dice), one, *place(dice), other],
            [b"GEOPOS", key, one, other],
            [b"GEOHASH", key, one, other],
            [b"GEODIST", key, one, other, *some(dice, [unit])],
            [b"GEOSEARCH", key, *options],
            [b"GEOSEARCH", key, *options],
            [b"GEOSEARCH", key, *options],
            [b"GEOSEARCH", key, *options, *dice.choice(words)],
            [b"GEOSEARCHSTORE", b"t", key, *middle, *shape, *order, *some(dice, [b"STOREDIST"])],
            [b"GEORADIUS", key, *place(dice), radius, unit, *more, *order],
            [b"GEORADIUS_RO", key, *place(dice), radius, unit, *order, *some(dice, [b"STORE", b"t"])],
            [b"GEORADIUSBYMEMBER", key, one, radius, unit, *order, *some(dice, [b"STORE", b"t"], [b"STOREDIST", b"t"])],
            [b"ZRANGE", b"t", b"0", b"-1"],
        ]
    )


@pytest.mark.long(keep=2)
@pytest.mark.parametrize("seed", range(4))
def test_replies_are_those_of_a_real_server(beside: Beside, seed: int):
    dice = random.Random(seed)
    beside.call(
        b"GEOADD",
        b"g",
        *(word for name in NAMES for word in (b"%.6f" % dice.gauss(13, 9), b"%.6f" % dice.gauss(50, 9), name)),
    )
    for _ in range(3000):
        words = request(dice)
        in_order = {b"ASC", b"DESC", b"COUNT"} & set(words)
        beside.call(*words, sorted_reply=not in_order)


def test_any_returns_as_many_as_it_may(beside: Beside):
    call = beside.ours.call
    call(b"GEOADD", b"g", *(word for i in range(100) for word in (b"1.%03d" % i, b"1", b"%d" % i)))
    reply = call(b"GEOSEARCH", b"g", b"FROMLONLAT", b"1", b"1", b"BYRADIUS", b"99", b"km", b"COUNT", b"7", b"ANY")
    assert reply.startswith(b"*7\r\n")
