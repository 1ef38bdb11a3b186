"""No command may create a string or collection element that exceeds the size limit."""

import pytest

from tenure._dev.redis_driver import RedisDriver

LIMIT = 3000
OK = b"+OK\r\n"


@pytest.fixture
def store() -> RedisDriver:
    store = RedisDriver()
    store.max_value_bytes = LIMIT
    return store


def refusal(size: int, limit: int = LIMIT) -> bytes:
    sizes = b"%d bytes, where %d are allowed" % (size, limit)
    return b"-ERR string exceeds maximum allowed size (max_unit_bytes): " + sizes + b"\r\n"


def bulk(value: bytes) -> bytes:
    return b"$%d\r\n%b\r\n" % (len(value), value)


def bytes_of(reply: bytes) -> bytes:
    head, _, rest = reply.partition(b"\r\n")
    return rest[: int(head[1:])]


# Commands that create a string or element of `size` bytes. `k` starts with 10 bytes.
GROWS = {
    "SET": lambda size: (b"SET", b"k", b"v" * size),
    "SETNX": lambda size: (b"SETNX", b"new", b"v" * size),
    "SETEX": lambda size: (b"SETEX", b"k", b"100", b"v" * size),
    "PSETEX": lambda size: (b"PSETEX", b"k", b"100000", b"v" * size),
    "GETSET": lambda size: (b"GETSET", b"k", b"v" * size),
    "SET GET": lambda size: (b"SET", b"k", b"v" * size, b"GET"),
    "MSET": lambda size: (b"MSET", b"new", b"1", b"k", b"v" * size, b"other", b"2"),
    "MSETNX": lambda size: (b"MSETNX", b"new", b"1", b"other", b"v" * size),
    "APPEND": lambda size: (b"APPEND", b"k", b"v" * (size - 10)),
    "APPEND to nothing": lambda size: (b"APPEND", b"new", b"v" * size),
    "SETRANGE": lambda size: (b"SETRANGE", b"k", b"%d" % (size - 1), b"v"),
    "SETBIT": lambda size: (b"SETBIT", b"k", b"%d" % (size * 8 - 1), b"1"),
    "BITFIELD": lambda size: (b"BITFIELD", b"k", b"SET", b"u8", b"0", b"1", b"SET", b"u8", b"#%d" % (size - 1), b"1"),
    "HSET field": lambda size: (b"HSET", b"h", b"a", b"1", b"f" * size, b"1"),
    "HSET value": lambda size: (b"HSET", b"h", b"a", b"1", b"f", b"v" * size),
    "HSETNX": lambda size: (b"HSETNX", b"h", b"f", b"v" * size),
    "HMSET": lambda size: (b"HMSET", b"h", b"f", b"v" * size),
    "HINCRBY": lambda size: (b"HINCRBY", b"h", b"f" * size, b"1"),
    "RPUSH": lambda size: (b"RPUSH", b"l", b"1", b"v" * size),
    "LPUSHX": lambda size: (b"LPUSHX", b"l", b"v" * size),
    "LSET": lambda size: (b"LSET", b"l", b"0", b"v" * size),
    "LINSERT": lambda size: (b"LINSERT", b"l", b"BEFORE", b"a", b"v" * size),
    "SADD": lambda size: (b"SADD", b"members", b"1", b"v" * size),
    "ZADD": lambda size: (b"ZADD", b"z", b"1", b"a", b"2", b"v" * size),
    "ZINCRBY": lambda size: (b"ZINCRBY", b"z", b"2", b"v" * size),
    "GEOADD": lambda size: (b"GEOADD", b"g", b"1", b"1", b"v" * size),
}


@pytest.mark.parametrize("command", GROWS.values(), ids=GROWS)
def test_value_size_can_reach_but_not_exceed_the_limit(store, command):
    store.call(b"SET", b"k", b"0123456789")
    store.call(b"RPUSH", b"l", b"a", b"b")
    before = store.call(b"DBSIZE"), store.call(b"GET", b"k"), store.call(b"LRANGE", b"l", b"0", b"-1")
    assert store.call(*command(LIMIT + 1)) == refusal(LIMIT + 1)
    assert (store.call(b"DBSIZE"), store.call(b"GET", b"k"), store.call(b"LRANGE", b"l", b"0", b"-1")) == before
    assert not store.call(*command(LIMIT)).startswith(b"-")


def test_size_limit_applies_to_stream_entries(store):
    assert store.call(b"XADD", b"x", b"1-1", b"f", b"v" * (LIMIT + 1)).startswith(b"-ERR string exceeds maximum")
    assert store.call(b"XADD", b"x", b"1-1", b"f", b"v" * (LIMIT - 100)) == bulk(b"1-1")


def test_huge_offset_is_rejected_without_allocating(store):
    assert store.call(b"SETRANGE", b"k", b"9223372036854775800", b"v") == refusal(9223372036854775801)
    assert store.call(b"SETRANGE", b"k", b"536870911", b"v") == refusal(536870912)
    assert store.call(b"SETBIT", b"k", b"4294967295", b"1") == refusal(536870912)


def test_value_at_the_limit_survives_dump_and_restore(store):
    for value in (b"v" * LIMIT, bytes(range(250)) * 12):
        assert store.call(b"SET", b"k", value) == OK
        dump = bytes_of(store.call(b"DUMP", b"k"))
        assert store.call(b"RESTORE", b"copy", b"0", dump) == OK
        assert store.call(b"GET", b"copy") == bulk(value)
        store.max_value_bytes = LIMIT - 1
        assert store.call(b"RESTORE", b"copy", b"0", dump, b"REPLACE") == refusal(LIMIT, LIMIT - 1)
        assert store.call(b"GET", b"copy") == bulk(value)
        store.max_value_bytes = LIMIT
        store.call(b"DEL", b"copy")


def test_existing_oversized_value_stays_usable_but_cannot_grow(store):
    long = b"v" * (2 * LIMIT)
    store.max_value_bytes = 1 << 29
    for key in (b"long", b"other"):
        store.call(b"SET", key, long)
    store.max_value_bytes = LIMIT
    assert store.call(b"GET", b"long") == bulk(long)
    assert store.call(b"GETRANGE", b"long", b"0", b"9") == bulk(b"v" * 10)
    assert store.call(b"STRLEN", b"long") == b":%d\r\n" % len(long)
    assert store.call(b"EXPIRE", b"long", b"1000") == b":1\r\n"
    assert store.call(b"SETRANGE", b"long", b"5000", b"w") == b":%d\r\n" % len(long)
    assert store.call(b"SETBIT", b"long", b"0", b"1") == b":0\r\n"
    assert store.call(b"RENAME", b"long", b"renamed") == OK
    assert store.call(b"APPEND", b"renamed", b"v") == refusal(len(long) + 1)
    assert store.call(b"COPY", b"renamed", b"copy") == refusal(len(long))
    assert store.call(b"BITOP", b"NOT", b"copy", b"renamed") == refusal(len(long))
    assert store.call(b"EXISTS", b"copy") == b":0\r\n"
    assert store.call(b"SET", b"renamed", b"short") == OK
    assert store.call(b"DEL", b"renamed", b"other") == b":2\r\n"


def test_script_can_catch_the_size_limit_error(store):
    script = b"""
        redis.call('SET', KEYS[1], 'before')
        local refused = redis.pcall('APPEND', KEYS[1], string.rep('v', tonumber(ARGV[1])))
        redis.call('APPEND', KEYS[1], ' and after')
        return refused['err']
    """
    reply = store.call(b"EVAL", script, b"1", b"k", b"%d" % LIMIT)
    assert bytes_of(reply) == refusal(LIMIT + 6)[1:-2]
    assert store.call(b"GET", b"k") == bulk(b"before and after")
    uncaught = b"redis.call('SET', KEYS[1], 'gone') return redis.call('APPEND', KEYS[1], string.rep('v', 5000))"
    assert store.call(b"EVAL", uncaught, b"1", b"k").startswith(refusal(5004)[:-2])


def test_size_error_partway_through_a_command_rolls_back_the_script(store):
    script = b"redis.call('SET', 'a', '1') redis.pcall('MSET', 'b', '2', 'c', string.rep('v', 5000)) return 1"
    assert store.call(b"EVAL", script, b"0") == refusal(5000)
    assert store.call(b"DBSIZE") == b":0\r\n"


def test_script_is_aborted_once_its_writes_exceed_max_unit_bytes(store):
    """Otherwise its memory use would be unbounded."""
    script = b"for i = 1, 100000 do redis.call('SET', i, string.rep('v', 1000)) end"
    reply = store.call(b"EVAL", script, b"0")
    assert reply == b"-ERR a command, script or transaction changes at most %d bytes (max_unit_bytes)\r\n" % LIMIT
    assert store.call(b"DBSIZE") == b":0\r\n"


def test_stream_entry_size_does_not_overflow_32_bits(store):
    script = b"""
        local long, fields = string.rep('v', 2^20 - 3), {}
        for i = 1, 4096 do fields[i] = long end
        return redis.call('XADD', 'stream', '*', unpack(fields))"""
    assert store.call(b"EVAL", script, b"0").startswith(refusal(2**32 + 2).rstrip())
    assert store.call(b"EXISTS", b"stream") == b":0\r\n"
