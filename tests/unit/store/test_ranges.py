"""Removing many elements of a collection at once, and inserting many at one position of a list."""

import random

import pytest

from tenure._dev.redis_driver import RedisDriver
from tenure._redis.codec import decode
from tenure._store.driver import KINDS
from tenure._store.usage import memory_of

from .expiring_leader import Leader

KEY = "events:" + "0" * 60
BEFORE_RANGES = 16  # feature level without range removals


def fill(leader, kind, count, rng):
    values = [b"%d" % rng.getrandbits(60) * rng.choice([1] * 50 + [90]) for _ in range(count)]
    if kind == "L":
        leader(f"RPUSH {KEY}", *values)
    elif kind == "Z":
        leader(f"ZADD {KEY}", *(word for value in values for word in (b"%d" % rng.randrange(1000), value)))
    elif kind == "S":
        leader(f"SADD {KEY}", *values)
    else:
        for value in values:
            leader(f"XADD {KEY} * f", value)


@pytest.mark.parametrize(
    "line",
    [
        *("LTRIM @ 500 599", "LPOP @ 1900", "ZREMRANGEBYRANK @ 5 -5", "ZREMRANGEBYSCORE @ 0 inf", "ZPOPMAX @ 1900"),
        *("XTRIM @ MAXLEN 10", "XADD @ MAXLEN 0 * f v", "SPOP @ 1900"),
    ],
)
@pytest.mark.parametrize("level", [BEFORE_RANGES, KINDS])
def test_bulk_removal_is_logged_compactly_unless_members_are_older(line, level):
    leader = Leader(level=level)
    fill(leader, line[0], 2000, random.Random(1))
    leader(line.replace("@", KEY))
    repeats = leader.entries[-1].count(KEY.encode())
    assert repeats >= 1900 if level == BEFORE_RANGES else repeats <= 2
    assert level == BEFORE_RANGES or line[0] == "S" or leader.logged < 300


@pytest.mark.system(keep=1)
@pytest.mark.parametrize("kind", "LZX")
def test_range_removal_matches_single_removals_and_frees_all_memory(kind):
    """`Leader` undoes each evaluation and then applies its entry, so this covers rollbacks too."""
    rng, leaders = random.Random(kind), [Leader(), Leader(level=BEFORE_RANGES)]
    empty = memory_of(leaders[0].machine)[0]
    for seed in range(60):
        added = rng.choice([1, 30, 70, 1100, 3000])
        for leader in leaders:
            fill(leader, kind, added, random.Random(seed))
        length = leaders[0]({"L": "LLEN", "Z": "ZCARD", "X": "XLEN"}[kind], KEY.encode())
        count = min(length, rng.choice([2, 31, 33, length // 20, length // 2, length * 7 // 8, length - 1, length]))
        first = rng.randrange(length - count + 1)
        line = {
            "L": f"LTRIM {KEY} {count // 2} {-1 - count // 2}",
            "Z": f"ZREMRANGEBYRANK {KEY} {first} {first + count - 1}",
            "X": f"XTRIM {KEY} MAXLEN {length - count}",
        }[kind]
        by_member = f"ZSCAN {KEY} 0 COUNT 999999" if kind == "Z" else f"TYPE {KEY}"
        cut, single = ((one(line), one(f"DUMP {KEY}"), one(by_member), one.machine.state_hash) for one in leaders)
        assert cut == single
    leaders[0](f"DEL {KEY}")
    while leaders[0].driver.tidy():
        pass
    assert memory_of(leaders[0].machine)[0] == empty


# ---- LINSERT


@pytest.mark.parametrize(("side", "pop"), [("BEFORE", "LPOP"), ("AFTER", "RPOP")])
def test_repeated_linsert_at_one_pivot_keeps_log_entries_small(side, pop):
    leader = Leader()
    leader("RPUSH l marker")
    leader(f"LINSERT l {side} marker 0")
    for n in range(1, 3000):
        assert leader(f"LINSERT l {side} marker {n}") == 3
        assert leader.logged < 24
        assert leader(f"{pop} l") == b"%d" % (n - 1)


@pytest.mark.system(keep=2)
@pytest.mark.parametrize("kept", [2, 5, 9999])
@pytest.mark.parametrize("longest_run", [1, 30])
def test_repeated_linsert_between_neighbours_preserves_order_and_ttl(kept, longest_run):
    rng, both, model = random.Random(kept), RedisDriver(), [b"a", b"z"]
    both.call(b"RPUSH", b"l", *model)
    both.call(b"PEXPIRE", b"l", b"5000")
    index, step, run = 1, 0, 0
    for n in range(6000):
        assert decode(both.call(b"LINSERT", b"l", b"BEFORE", model[index], b"%d" % n)) == len(model) + 1
        model.insert(index, b"%d" % n)
        step, run = (step, run - 1) if run else (1 - step, rng.randrange(longest_run))
        index += step
        if len(model) > kept:
            is_left = 2 * index > len(model)
            assert decode(both.call(b"LPOP" if is_left else b"RPOP", b"l")) == model.pop(0 if is_left else -1)
            index -= is_left
    assert decode(both.call(b"LRANGE", b"l", b"0", b"-1")) == model
    assert decode(both.call(b"PTTL", b"l")) == 5000
