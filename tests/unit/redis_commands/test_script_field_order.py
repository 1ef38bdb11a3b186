"""`cjson` and `cmsgpack` encode the fields of a table in sorted order, whatever LuaJIT's own order is."""

import json
import random

import pytest

from tenure._dev.redis_driver import RedisDriver
from tenure._redis.codec import decode

TABLE_OF_ARGUMENTS = "local t = {} for _, key in ipairs(ARGV) do t[key] = #key end "


def evaluate(script: str, *arguments: bytes) -> object:
    return decode(RedisDriver().call(b"EVAL", script.encode(), b"0", *arguments))


def compact_json(value: object) -> bytes:
    return json.dumps(value, sort_keys=True, separators=(",", ":")).encode()


def packed_map(keys: list[bytes]) -> bytes:
    """Encode a map of each key to its length. The keys must be shorter than 32 bytes."""
    header = bytes([0x80 | len(keys)]) if len(keys) < 16 else b"\xde" + len(keys).to_bytes(2)
    return header + b"".join(bytes([0xA0 | len(key)]) + key + bytes([len(key)]) for key in keys)


def distinct_keys(rng: random.Random, count: int, prefix: bytes, letters: bytes) -> list[bytes]:
    """Return keys in random order. Some are prefixes of others, and some differ only after eight more bytes."""
    keys = {prefix: None}
    while len(keys) < count:
        keys[prefix + rng.choice([b"", b"a" * 8]) + bytes(rng.choices(letters, k=rng.randrange(9)))] = None
    return rng.sample(list(keys), count)


@pytest.mark.parametrize("prefix", [b"", b"user:profile:"])
@pytest.mark.parametrize("count", [1, 2, 3, 12, 13, 16, 17, 25, 100, 5000])
def test_string_keys_are_encoded_in_byte_order(count: int, prefix: bytes):
    rng = random.Random(count)
    keys = distinct_keys(rng, count, prefix, b"\0a\x7f\x80\xff")
    assert evaluate(TABLE_OF_ARGUMENTS + "return cmsgpack.pack(t)", *keys) == packed_map(sorted(keys))
    keys = distinct_keys(rng, count, prefix, b" 0Aaz")
    expected = compact_json({key.decode(): len(key) for key in keys})
    assert evaluate(TABLE_OF_ARGUMENTS + "return cjson.encode(t)", *keys) == expected


def test_numeric_keys_ascend_and_precede_strings():
    table = "{b = 0, ['1'] = 0, [1e10] = 0, [10] = 0, [2] = 0, [0.5] = 0, [0] = 0, [-0.5] = 0, [-3] = 0, [''] = 0}"
    expected = b'{"-3":0,"-0.5":0,"0":0,"0.5":0,"2":0,"10":0,"10000000000":0,"":0,"1":0,"b":0}'
    assert evaluate(f"return cjson.encode({table})") == expected


def test_cmsgpack_puts_other_keys_last_in_the_order_of_their_encodings():
    table = (
        "{[true] = 9, [false] = 8, [{2}] = 7, [{1}] = 6, [{z = 1, y = 2}] = 5, a = 4, [1/0] = 3, [1] = 2, [-1/0] = 1}"
    )
    numbers = b"\xca\xff\x80\0\0\1" + b"\1\2" + b"\xca\x7f\x80\0\0\3"
    others = b"\x82\xa1y\2\xa1z\1\5" + b"\x91\1\6" + b"\x91\2\7" + b"\xc2\x08" + b"\xc3\x09"
    assert evaluate(f"return cmsgpack.pack({table})") == b"\x89" + numbers + b"\xa1a\4" + others


def test_cmsgpack_sorts_each_of_several_arguments():
    assert (
        evaluate("return cmsgpack.pack({b = 1, a = 2}, 3, {d = 4, c = 5})") == b"\x82\xa1a\2\xa1b\1\3\x82\xa1c\5\xa1d\4"
    )


def nested_value(rng: random.Random, depth: int) -> object:
    if depth == 0:
        return rng.randrange(100)
    if rng.random() < 0.2:
        return [nested_value(rng, depth - 1) for _ in range(3)]
    return {key: nested_value(rng, rng.randrange(depth)) for key in rng.sample("abcdefghijklmnopqrst", 14)}


@pytest.mark.parametrize("seed", range(5))
def test_nested_tables_are_sorted_at_every_level(seed: int):
    value = nested_value(random.Random(seed), 4)
    text = json.dumps(value).encode()
    assert evaluate("return cjson.encode(cjson.decode(ARGV[1]))", text) == compact_json(value)
    through_msgpack = "return cjson.encode(cmsgpack.unpack(cmsgpack.pack(cjson.decode(ARGV[1]))))"
    assert evaluate(through_msgpack, text) == compact_json(value)


@pytest.mark.parametrize("encode", ["cjson.encode", "cmsgpack.pack"])
def test_table_has_one_encoding_although_its_keys_are_collected_and_created_again(encode: str):
    script = f"""
        for round = 1, 30 do
            redis.call('SADD', 'jobs', {encode}(cjson.decode(ARGV[1])))
            collectgarbage()
        end
        return redis.call('SCARD', 'jobs')
    """
    assert evaluate(script, json.dumps({f"field {number}": number for number in range(10)}).encode()) == 1


@pytest.mark.parametrize("wrong", ["{[true] = 1, a = 1}", "{a = error, b = 1}", "{[1/0] = 1, a = 1}"])
def test_failed_encoding_does_not_affect_the_next_one(wrong: str):
    script = f"""
        assert(not pcall(cjson.encode, {{x = 1, y = {{z = {wrong}}}}}))
        return cjson.encode({{b = 1, a = 2}})
    """
    assert evaluate(script) == b'{"a":2,"b":1}'


@pytest.mark.system
def test_sorting_counts_towards_the_time_limit():
    """Each of the 900 levels moves the long string, although the encoder itself takes few steps."""
    script = b"""
        local t = ('x'):rep(2e7)
        for level = 1, 900 do t = {inner = t, level = level} end
        return #cjson.encode(t)
    """
    assert RedisDriver().call(b"EVAL", script, b"0").startswith(b"-ERR Script ran for too long")
