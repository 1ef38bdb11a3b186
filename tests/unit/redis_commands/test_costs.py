"""A command's running time must be bounded by the data that it reads and writes."""

import random
import time

import pytest
from tests.harness.speed import took_less

from tenure._dev.redis_driver import RedisDriver

from .comparison import split
lazy from .comparison import Comparison

TOO_LARGE = b"-ERR the reply would be too large: ask for less at once\r\n"
LATE = b"-ERR Script ran for too long and was ended. Nothing of it stays.\r\n"


@pytest.fixture
def store() -> RedisDriver:
    return RedisDriver()


def quickly(store: RedisDriver, *words: bytes, limit_s: float = 0.5) -> bytes:
    """Run a command, and assert that it uses under `limit_s` of CPU time."""
    before = time.thread_time()
    try:
        return store.call(*words)
    finally:
        took_less(time.thread_time() - before, limit_s)


def numbers(count: int) -> list[bytes]:
    return [b"%d" % number for number in range(count)]


@pytest.mark.parametrize(
    ("fill", "draw"),
    [
        ((b"SADD", b"k"), b"SRANDMEMBER"),
        ((b"HSET", b"k", b"f"), b"HRANDFIELD"),
        ((b"ZADD", b"k", b"1"), b"ZRANDMEMBER"),
    ],
)
@pytest.mark.speed
def test_random_sample_larger_than_the_reply_limit_is_rejected(store, fill, draw):
    store.call(*fill, b"v")
    assert quickly(store, draw, b"k", b"-%d" % 10**15) == TOO_LARGE
    assert len(split(store.call(draw, b"k", b"-1000"))) == 1001


@pytest.mark.speed
def test_srandmember_cost_depends_on_sample_size_not_set_size(store):
    store.call(b"SADD", b"k", *numbers(200_000))
    samples = [split(store.call(b"SRANDMEMBER", b"k", b"5000"))[1:] for _ in range(2)]
    assert [len(set(sample)) for sample in samples] == [5000, 5000]
    assert len(set(samples[0]) & set(samples[1])) < 500
    store.call(b"SRANDMEMBER", b"k", b"256", times=50)
    few_ns = store.spent_ns
    store.call(b"SRANDMEMBER", b"k", b"257", times=50)
    took_less(store.spent_ns / 1e9, 4 * few_ns / 1e9)


@pytest.mark.speed
def test_combining_many_small_sets_takes_linear_time(store):
    names = numbers(20_000)
    store.call(b"EVAL", b"for i = 0, 19999 do redis.call('sadd', i, i) end", b"0")
    store.call(b"SADD", b"all", b"extra", *names)
    assert quickly(store, b"SUNIONSTORE", b"union", *names) == b":20000\r\n"
    assert quickly(store, b"SDIFF", b"all", *names) == b"*1\r\n$5\r\nextra\r\n"
    assert quickly(store, b"ZDIFF", b"20001", b"all", *names) == b"*1\r\n$5\r\nextra\r\n"
    assert quickly(store, b"SINTERCARD", b"20000", *[b"all", b"union"] * 10_000) == b":20000\r\n"


def test_set_operations_on_many_keys_match_redis(both: Comparison):
    chance = random.Random(1)
    for number in range(30):
        members = chance.sample(numbers(300), chance.choice([1, 5, 40, 290]))
        both.call(b"SADD", b"s%d" % number, *members)
        both.call(b"ZADD", b"z%d" % number, *(word for member in members for word in (member, member)))
    for _ in range(60):
        chosen = chance.choices(range(32), k=chance.randint(7, 14))
        for command in (b"SUNION", b"SINTER", b"SDIFF"):
            both.call(command, *(b"s%d" % number for number in chosen), sorted_reply=True)
        mixed = [chance.choice([b"s%d", b"z%d"]) % number for number in chosen]
        both.call(b"ZDIFF", b"%d" % len(mixed), *mixed, b"WITHSCORES")
        both.call(b"ZUNION", b"%d" % len(mixed), *mixed, b"WITHSCORES")


@pytest.mark.parametrize("aggregate", [b"SUM", b"MIN", b"MAX"])
def test_weighted_zunion_and_zinter_with_repeated_keys_match_redis(both: Comparison, aggregate):
    members = [b"", *(bytes(length) for length in range(1, 20)), *(b"%17d" % number for number in range(300))]
    for key, step in ((b"a", 1), (b"b", 2)):
        both.call(b"ZADD", key, *(word for at, one in enumerate(members[::step]) for word in (b"%d" % at, one)))
    both.call(b"SADD", b"c", *members[::3])
    for keys in (b"a a a a", b"a b a b", b"c a a c", b"b none none b"):
        for command in (b"ZUNION", b"ZINTER"):
            weights = b"WEIGHTS 2 -3 0.5 7 AGGREGATE".split()
            both.call(command, b"4", *keys.split(), *weights, aggregate, b"WITHSCORES")


@pytest.mark.speed
def test_combining_overlapping_sorted_sets_is_fast(store):
    store.call(b"ZADD", b"z", *(word for member in numbers(4000) for word in (member, member)))
    assert quickly(store, b"ZUNIONSTORE", b"sum", b"2000", *[b"z"] * 2000, limit_s=1) == b":4000\r\n"
    assert quickly(store, b"ZINTERSTORE", b"sum", b"2000", *[b"z"] * 2000, limit_s=0.2) == b":4000\r\n"


def test_a_union_adds_every_score_of_a_repeated_key(store):
    store.call(b"ZADD", b"z", *(word for member in numbers(1000) for word in (member, member)))
    assert store.call(b"ZUNIONSTORE", b"sum", b"1100", *[b"z"] * 1100) == b":1000\r\n"
    assert store.call(b"ZSCORE", b"sum", b"7") == b"$4\r\n7700\r\n"


@pytest.mark.speed
def test_bitfield_with_many_operations_copies_the_string_once(store):
    store.call(b"SETRANGE", b"k", b"4000000", b"x")
    fields = [word for at in range(2000) for word in (b"INCRBY", b"u8", b"#%d" % (at % 1000), b"1")]
    assert quickly(store, b"BITFIELD", b"k", *fields) == b"*2000\r\n" + b":1\r\n" * 1000 + b":2\r\n" * 1000
    assert store.call(b"GETRANGE", b"k", b"998", b"1001") == b"$4\r\n\2\2\0\0\r\n"


def test_bitfield_with_many_operations_matches_redis(both: Comparison):
    chance = random.Random(2)
    for _ in range(10):
        fields: list[bytes] = []
        for _ in range(150):
            where = (chance.choice([b"u1", b"i5", b"u13", b"i64"]), b"%d" % chance.randrange(50, 900))
            change = (chance.choice([b"SET", b"INCRBY"]), *where, b"%d" % chance.randrange(5000))
            fields += (b"OVERFLOW", chance.choice([b"WRAP", b"SAT", b"FAIL"]), *change, b"GET", *where)
        both.call(b"BITFIELD", b"k", *fields)
        both.call(b"GET", b"k")


@pytest.mark.speed
def test_sort_rejects_an_oversized_result_before_building_it(store):
    store.call(b"RPUSH", b"list", *numbers(10_000))
    assert quickly(store, b"SORT", b"list", *[b"GET", b"#"] * 5000) == TOO_LARGE
    store.max_value_bytes = 100_000
    store.call(b"SET", b"value:1", b"v" * 100_000)
    store.call(b"RPUSH", b"ones", *[b"1"] * 10_000)
    reply = quickly(store, b"SORT", b"ones", b"GET", b"value:*", b"STORE", b"copies", limit_s=0.1)
    assert reply.startswith(b"-ERR a command, script or transaction changes at most 100000 bytes")
    assert store.call(b"EXISTS", b"copies") == b":0\r\n"


@pytest.mark.parametrize(
    "command",
    [(b"KEYS",), (b"SCAN", b"0", b"MATCH"), (b"SSCAN", b"set", b"0", b"MATCH"), (b"FUNCTION", b"LIST", b"LIBRARYNAME")],
)
def test_pattern_length_limit_excludes_the_literal_prefix(store, command):
    store.call(b"SADD", b"set", b"member")
    assert store.call(*command, b"plain" * 2000 + b"*" + b"a" * 4095).startswith(b"*")
    assert store.call(*command, b"*" + b"a" * 4096).startswith(b"-ERR a pattern has at most 4096 bytes")


@pytest.mark.speed
def test_deleting_a_large_function_library_is_fast(store):
    for name in (b"a", b"b", b"c"):
        body = b"for i = 1, 8000 do redis.register_function('%b' .. i, function() return i end) end" % name
        assert store.call(b"FUNCTION", b"LOAD", b"#!lua name=%b\n%b" % (name, body)) == b"$1\r\n%b\r\n" % name
    assert quickly(store, b"FUNCTION", b"DELETE", b"b") == b"+OK\r\n"
    assert store.call(b"FUNCTION", b"STATS").endswith(b"functions_count\r\n:16000\r\n")
    assert store.call(b"FCALL", b"c1", b"0") == b":1\r\n"


@pytest.mark.parametrize(
    "script",
    [
        b"local t = {} for i = 1, 60 do t = {t, t} end return t",
        b"local t = {} for i = 1, 60 do t = {map = {a = t, b = t}} end return t",
        b"local t = ('x'):rep(3e7) for i = 1, 900 do t = {map = {a = t}} end return t",
    ],
)
@pytest.mark.speed
def test_script_time_limit_covers_result_conversion(store, script):
    assert quickly(store, b"EVAL", script, b"0", limit_s=2) == LATE
    assert store.call(b"EVAL", b"return {1, {2}}", b"0") == b"*2\r\n:1\r\n*1\r\n:2\r\n"


@pytest.mark.speed
def test_function_load_times_out_on_a_slow_pattern_match(store):
    library = b"#!lua name=slow\nlocal found = ('a'):rep(60):find(('a*'):rep(30) .. 'b')"
    assert b"FUNCTION LOAD timeout" in quickly(store, b"FUNCTION", b"LOAD", library, limit_s=2)


@pytest.mark.speed
def test_lua_table_insert_rejects_a_huge_negative_position(store):
    reply = quickly(store, b"EVAL", b"table.insert({}, -2e9, 1)", b"0")
    assert b"bad argument #2 to 'insert' (position out of bounds)" in reply
    usual = b"local t = {} for i = 1, 1e5 do table.insert(t, i) end table.insert(t, 1, 7) return {#t, t[1], t[2]}"
    assert store.call(b"EVAL", usual, b"0") == b"*3\r\n:100001\r\n:7\r\n:1\r\n"
