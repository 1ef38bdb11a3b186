"""Keys, their expiry and renaming, compared with a real server."""

import random

import pytest

lazy from .comparison import Comparison

KEYS = [b"a", b"b", b"c", b""]
TTLS = [b"1000", b"100000", b"100000", b"0", b"-1", b"-100", b"x", b"1.0", b"9223372036854775807", b"9223372036854775"]
TTLS += [b"9223372036854776", b"-9223372036854775808", b"9223372036854775808", b"", b"99999999999", b"9999999999999"]


def request(rng: random.Random) -> list[bytes]:
    key, other = rng.choice(KEYS), rng.choice(KEYS)
    conditions = rng.sample([b"NX", b"xx", b"GT", b"Lt", b"bogus"], rng.choice([0, 0, 1, 1, 2]))
    ttl = rng.choice(TTLS)
    return rng.choice(
        [
            [b"SET", key, b"1"],
            [b"SET", key, b"v", b"EX", b"5000"],
            [b"DEL", key, other],
            [b"UNLINK", key],
            [b"EXISTS", key, other, key],
            [b"TOUCH", key, other],
            [b"TYPE", key],
            [b"DBSIZE"],
            [b"EXPIRE", key, ttl, *conditions],
            [b"PEXPIRE", key, ttl, *conditions],
            [b"EXPIREAT", key, ttl, *conditions],
            [b"PEXPIREAT", key, ttl, *conditions],
            [b"EXPIRETIME", key],
            [b"TTL", key],
            [b"PERSIST", key],
            [b"RENAME", key, other],
            [b"RENAMENX", key, other],
            [
                b"COPY",
                key,
                other,
                *rng.choice([[], [b"REPLACE"], [b"DB", b"3"], [b"DB", b"16"], [b"db"], [b"replace", b"DB", b"x"]]),
            ],
            [b"MOVE", key, rng.choice([b"0", b"3", b"16", b"x", b"-1"])],
            [b"SWAPDB", rng.choice([b"0", b"3", b"x"]), rng.choice([b"0", b"3", b"99", b"y"])],
            [b"FLUSHDB", *rng.choice([[], [b"ASYNC"], [b"sync"], [b"x"], [b"sync", b"async"]])]
            if rng.random() < 0.1
            else [b"GET", key],
            [b"FLUSHALL"] if rng.random() < 0.1 else [b"GETEX", key],
        ]
    )


@pytest.mark.system(keep=2)
@pytest.mark.parametrize("seed", range(4))
def test_random_commands_match_redis(both: Comparison, seed: int):
    rng = random.Random(seed)
    for _ in range(3000):
        words = request(rng)
        if words[0] in (b"TTL", b"EXPIRETIME"):
            both.call(*words, rounded=True)
        else:
            both.call(*words)
