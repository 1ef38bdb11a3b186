"""The GEO commands, compared with a real server."""

import random

import pytest

lazy from .comparison import Comparison

NAMES = [b"p%d" % i for i in range(300)]
UNITS = [b"m", b"km", b"KM", b"ft", b"mi"]


def point(rng: random.Random) -> list[bytes]:
    """Random coordinates: many around one town, others anywhere, including the poles and the date line."""
    if rng.random() < 0.01:
        return rng.choice([[b"181", b"0"], [b"0", b"86"], [b"x", b"0"], [b"0", b""]])
    longitude, latitude = rng.choice(
        [
            (rng.gauss(13.4, 0.5), rng.gauss(52.5, 0.3)),
            (rng.uniform(-180, 180), rng.uniform(-85, 85)),
            (rng.choice([-1, 1]) * rng.uniform(179, 180), rng.uniform(-20, 20)),
            (rng.uniform(-180, 180), rng.choice([-1, 1]) * rng.uniform(83, 85)),
        ]
    )
    return [b"%.8f" % longitude, b"%.8f" % latitude]


def some(rng: random.Random, *choices: list[bytes]) -> list[bytes]:
    return rng.choice([[], *choices])


def request(rng: random.Random) -> list[bytes]:
    one, other = rng.choice(NAMES), rng.choice(NAMES)
    unit = rng.choice(UNITS) if rng.random() < 0.97 else b"parsec"
    radius, height = (b"%.3f" % (10 ** rng.uniform(-1, 4.2)) for _ in range(2))
    shape = rng.choice(
        [[b"BYRADIUS", radius, unit], [b"BYBOX", radius, height, unit], [b"BYBOX", radius, radius, b"km"]]
    )
    middle = rng.choice([[b"FROMMEMBER", one], [b"FROMLONLAT", *point(rng)]])
    more = rng.sample([b"WITHCOORD", b"WITHDIST", b"WITHHASH"], rng.randrange(4))
    order = some(rng, [b"ASC"], [b"DESC"], [b"COUNT", b"3"], [b"COUNT", b"0"], [b"ANY"], [b"COUNT", b"5", b"DESC"])
    words = [middle, shape, more, order]
    rng.shuffle(words)
    options = [word for part in words for word in part]
    key = b"none" if rng.random() < 0.03 else b"g"
    return rng.choice(
        [
            [b"GEOADD", b"g", *some(rng, [b"NX"], [b"XX", b"CH"], [b"NX", b"XX"]), *point(rng), one],
            [b"GEOADD", b"g", *point(rng), one, *point(rng), other],
            [b"GEOPOS", key, one, other],
            [b"GEOHASH", key, one, other],
            [b"GEODIST", key, one, other, *some(rng, [unit])],
            [b"GEOSEARCH", key, *options],
            [b"GEOSEARCH", key, *options],
            [b"GEOSEARCH", key, *options],
            [b"GEOSEARCH", key, *options, *rng.choice(words)],
            [b"GEOSEARCHSTORE", b"t", key, *middle, *shape, *order, *some(rng, [b"STOREDIST"])],
            [b"GEORADIUS", key, *point(rng), radius, unit, *more, *order],
            [b"GEORADIUS_RO", key, *point(rng), radius, unit, *order, *some(rng, [b"STORE", b"t"])],
            [b"GEORADIUSBYMEMBER", key, one, radius, unit, *order, *some(rng, [b"STORE", b"t"], [b"STOREDIST", b"t"])],
            [b"ZRANGE", b"t", b"0", b"-1"],
        ]
    )


@pytest.mark.long(keep=2)
@pytest.mark.system(keep=1)
@pytest.mark.parametrize("seed", range(4))
def test_random_commands_match_redis(both: Comparison, seed: int):
    rng = random.Random(seed)
    both.call(
        b"GEOADD",
        b"g",
        *(word for name in NAMES for word in (b"%.6f" % rng.gauss(13, 9), b"%.6f" % rng.gauss(50, 9), name)),
    )
    for _ in range(3000):
        words = request(rng)
        in_order = {b"ASC", b"DESC", b"COUNT"} & set(words)
        both.call(*words, sorted_reply=not in_order)


def test_geosearch_count_any_returns_count_results(both: Comparison):
    call = both.ours.call
    call(b"GEOADD", b"g", *(word for i in range(100) for word in (b"1.%03d" % i, b"1", b"%d" % i)))
    reply = call(b"GEOSEARCH", b"g", b"FROMLONLAT", b"1", b"1", b"BYRADIUS", b"99", b"km", b"COUNT", b"7", b"ANY")
    assert reply.startswith(b"*7\r\n")
