"""Compares the Lua libraries cjson, cmsgpack and struct with Redis."""

import json
import random
import re

import pytest
from tests.harness.waiting import SLOWDOWN

from tenure._redis.scripting.script_runs import limit_scripts

from .lua import SHOW
lazy from .comparison import Comparison

ADDRESS = re.compile(rb"0x[0-9a-f]+")
# LuaJIT's type errors are more detailed.
WRONG_TYPE = re.compile(rb"\(string expected[^)]*\)|\(number expected[^)]*\)|\(boolean expected[^)]*\)")

WRITTEN = [
    "{}",
    "{1,2,3}",
    "{1,2,nil,4}",
    "{[1]=1,[11]=2}",
    "{[1]=1,[12]=2}",
    "{[1]=1,[100]=2}",
    "{[0]=1}",
    "{[-1]=1}",
    "{[1.5]=1}",
    "{a=1}",
    "{a={b={c={}}}}",
    "{[true]=1}",
    "{function() end}",
    "{cjson.null}",
    "nil",
    "cjson.null",
    "true",
    "false",
    "'text'",
    "'\"\\\\/\\b\\f\\n\\r\\t\\0\\31\\127\\200\\255'",
    "0",
    "-0",
    "1.5",
    "0.1",
    "1/3",
    "1e15",
    "1e100",
    "2^53",
    "1/0",
    "-1/0",
    "0/0",
    "error",
    "coroutine.create(function() end)",
]


@pytest.mark.parametrize("value", WRITTEN)
def test_cjson_encode_matches_redis(both: Comparison, value: str):
    both.call(b"EVAL", f"return cjson.encode({value})".encode(), b"0", apart=ADDRESS)


READ = [
    "{}",
    "[]",
    "[1,2,[3,{}]]",
    '{"a":{"b":null},"c":[true,false]}',
    '"text"',
    '"\\u0041\\u00e9\\u20ac\\ud83d\\ude00"',
    '"\\ud83d"',
    '"\\ude00\\ud83d"',
    '"\\ud83dx"',
    '"\\u12"',
    '"\\x"',
    '"\\"\\\\\\/\\b\\f\\n\\r\\t"',
    '"open',
    '"',
    "",
    " ",
    "1",
    "-1.5e3",
    "01",
    "0x10",
    "+1",
    "-",
    "1.",
    ".5",
    "1e400",
    "nan",
    "inf",
    "-inf",
    "Infinity",
    "infinite",
    "true",
    "truex",
    "tru",
    "null",
    "nul",
    "[1,]",
    "[,1]",
    "[1 2]",
    "[1",
    "[",
    "]",
    "{",
    "}",
    '{"a"}',
    '{"a":}',
    '{"a":1,}',
    '{"a":1 "b":2}',
    "{1:2}",
    '{"a":1',
    "[1]x",
    "[1] [2]",
    ",",
    ":",
    "[" * 1000 + "]" * 1000,
    "[" * 1001 + "]" * 1001,
    " \t\r\n[ 1 , 2 ] \n",
]


@pytest.mark.parametrize("text", READ, ids=lambda text: text[:20] or "empty")
def test_cjson_decode_matches_redis(both: Comparison, text: str):
    shown = SHOW if len(text) < 900 else "local function show(v) return type(v) end "
    both.call(b"EVAL", (shown + "return show(cjson.decode(ARGV[1]))").encode(), b"0", text.encode(), apart=ADDRESS)


SETTINGS = [
    "cjson.encode_number_precision(3) return cjson.encode(1/3)",
    "cjson.encode_number_precision(17)",
    "cjson.encode_number_precision(0)",
    "cjson.encode_max_depth(2) return cjson.encode({{1}})",
    "cjson.encode_max_depth(2) return cjson.encode({{{1}}})",
    "cjson.decode_max_depth(2) return cjson.decode('[[[1]]]')",
    "cjson.encode_sparse_array(true) return cjson.encode({[100]=1})",
    "cjson.encode_sparse_array(false, 0) return cjson.encode({[5]=1})",
    "return {cjson.encode_sparse_array(true, 3, 5)}",
    "cjson.encode_invalid_numbers(true) return cjson.encode({1/0, -1/0, 0/0})",
    "cjson.encode_invalid_numbers('null') return cjson.encode({1/0})",
    "cjson.decode_invalid_numbers(false) return cjson.decode('[0x10]')",
    "cjson.decode_invalid_numbers(false) return cjson.decode('[nan]')",
    "cjson.decode_invalid_numbers(false) return cjson.decode('[01]')",
    "return cjson.encode()",
    "return cjson.encode(1, 2)",
    "return cjson.decode()",
    "return cjson.decode({})",
    "return cjson.decode('a\\0')",
    "return cjson.decode('\\0a')",
    "local t = {} for i = 1, 999 do t = {t} end return #cjson.encode(t)",
    "local t = {} for i = 1, 1000 do t = {t} end return #cjson.encode(t)",
    "local t = {} t[1] = t return cjson.encode(t)",
    "return cjson.encode(cjson.decode('{\"a\":[]}'))",
    "return cjson._NAME .. cjson._VERSION .. type(cjson.new)",
]
DEFAULTS = b"""cjson.encode_number_precision(14) cjson.encode_max_depth(1000) cjson.decode_max_depth(1000)
cjson.encode_sparse_array(false, 2, 10) cjson.encode_invalid_numbers(false) cjson.decode_invalid_numbers(true)"""


@pytest.mark.parametrize("script", SETTINGS, ids=lambda script: script[:50])
def test_cjson_settings_match_redis(both: Comparison, script: str):
    """Unlike Redis, tenure resets the settings after each script."""
    try:
        both.call(b"EVAL", script.encode(), b"0", apart=WRONG_TYPE)
        assert both.ours.call(b"EVAL", b"return cjson.encode({1/3, 2})", b"0") == b"$20\r\n[0.33333333333333,2]\r\n"
    finally:
        both.theirs.call(b"EVAL", DEFAULTS, b"0")


EDGES = "0 1 127 128 255 256 65535 65536 4294967295 4294967296 2^53 2^62 2^63 2^64"
PACKED = [
    *EDGES.split(),
    *("-1", "-32", "-33", "-128", "-129", "-32768", "-32769", "-2147483648", "-2147483649", "-2^53", "-2^63"),
    *("1.5", "0.1", "1/0", "-1/0", "true", "false", "nil", "cjson.null", "error", "''", "'a'"),
    *("('a'):rep(31)", "('a'):rep(32)", "('a'):rep(255)", "('a'):rep(256)", "('a'):rep(65535)", "('a'):rep(65536)"),
    *("{}", "{1,2,3}", "{1,nil,3}", "{a=1}", "{[0]=1}", "{[1.5]=1}", "{{{{}}}}"),
    "(function() local t = {} for i = 1, 20 do t[i] = i end return t end)()",
    "(function() local t = {} for i = 1, 70000 do t[i] = 0 end return t end)()",
    "(function() local t = {} for i = 1, 30 do t = {t} end return t end)()",
    "1, 'two', {3}",
]


@pytest.fixture
def time_for_large_tables():
    limit_scripts(4000 * SLOWDOWN, 1000 * SLOWDOWN)
    yield
    limit_scripts(4000, 1000)


@pytest.mark.usefixtures("time_for_large_tables")
@pytest.mark.parametrize("values", PACKED, ids=lambda values: values[:40])
def test_cmsgpack_pack_and_unpack_match_redis(both: Comparison, values: str):
    both.call(b"EVAL", f"return cmsgpack.pack({values})".encode(), b"0")
    script = SHOW + f"return show({{cmsgpack.unpack(cmsgpack.pack({values}))}})"
    both.call(b"EVAL", script.encode(), b"0", apart=ADDRESS)


@pytest.mark.parametrize(
    "script",
    [
        "return cmsgpack.pack()",
        "return cmsgpack.unpack('')",
        "return cmsgpack.unpack('\\193')",
        "return cmsgpack.unpack('\\217\\1a')",
        "return cmsgpack.unpack('\\204')",
        "return cmsgpack.unpack('\\219\\255\\255\\255\\255')",
        "return cmsgpack.unpack('\\221\\255\\255\\255\\255')",
        "return cmsgpack.unpack('\\223\\255\\255\\255\\255\\1')",
        "return {cmsgpack.unpack('\\1\\2\\3')}",
        "return {cmsgpack.unpack_one('\\1\\2\\3')}",
        "return {cmsgpack.unpack_one('\\1\\2\\3', 1)}",
        "return {cmsgpack.unpack_one('\\1\\2\\3', 2)}",
        "return {cmsgpack.unpack_one('\\1\\2\\3', 3)}",
        "return {cmsgpack.unpack_one('\\1\\2\\3', 4)}",
        "return {cmsgpack.unpack_one('\\1\\2\\3', -1)}",
        "return {cmsgpack.unpack_limit('\\1\\2\\3', 2)}",
        "return {cmsgpack.unpack_limit('\\1\\2\\3', 2, 1)}",
        "return {cmsgpack.unpack_limit('\\1\\2\\3', 0)}",
        "return {cmsgpack.unpack_limit('\\1\\2\\3', -1)}",
    ],
)
def test_cmsgpack_edge_cases_match_redis(both: Comparison, script: str):
    both.call(b"EVAL", script.encode(), b"0")


STRUCTS = [
    "return struct.pack('>bBhHlLiI', -1, 255, -2, 65535, -3, 4, -5, 6)",
    "return struct.pack('<bBhHlLiI', -1, 255, -2, 65535, -3, 4, -5, 6)",
    "return struct.pack('>i1i2i4i8I8', 1, 2, 3, 4, 5)",
    "return struct.pack('>I3', 5)",
    "return struct.pack('!4>I3', 5)",
    "return struct.pack('I33', 5)",
    "return struct.pack('I99999999999', 5)",
    "return struct.pack('!8bi8bd', 1, 2, 3, 4.5)",
    "return struct.pack('!3b', 1)",
    "return struct.pack('>fd<fd', 1.5, 0.1, 1.5, 0.1)",
    "return struct.pack('c3c0sx', 'abcdef', 'gh', 'ij')",
    "return struct.pack('c3', 'ab')",
    "return struct.pack('q', 1)",
    "return struct.pack('b')",
    "return struct.pack('b', 'x')",
    "return struct.pack('b', '5')",
    "return struct.pack(1)",
    "return struct.pack('')",
    "return {struct.unpack('>bBhHlLiI', struct.pack('>bBhHlLiI', -1, 255, -2, 65535, -3, 4, -5, 6))}",
    "return {struct.unpack('<bBhHlLiI', struct.pack('<bBhHlLiI', -1, 255, -2, 65535, -3, 4, -5, 6))}",
    "return {struct.unpack('>I3i3', '\\1\\2\\3\\255\\255\\254')}",
    "return {struct.unpack('Bc0', '\\3abcdef')}",
    "return {struct.unpack('Bc0', '\\9abcdef')}",
    "return {struct.unpack('c0', 'abcdef')}",
    "return {struct.unpack('ss', 'ab\\0cd\\0')}",
    "return {struct.unpack('s', 'abcd')}",
    "return {struct.unpack('i', 'abc')}",
    "return {struct.unpack('b', 'abc', 2)}",
    "return {struct.unpack('b', 'abc', 4)}",
    "return {struct.unpack('b', 'abc', 0)}",
    "return {struct.unpack('b', 'abc', -1)}",
    "return {struct.unpack('c9999999999', 'abc')}",
    "return struct.size('bhi!8d')",
    "return struct.size('!8bd')",
    "return struct.size('s')",
    "return struct.size('c0')",
    "local a, b = struct.unpack('>fd', struct.pack('>fd', 1.5, 0.1)) return tostring(a) .. tostring(b)",
]


@pytest.mark.parametrize("script", STRUCTS, ids=lambda script: script[:60])
def test_struct_library_matches_redis(both: Comparison, script: str):
    both.call(b"EVAL", script.encode(), b"0", apart=WRONG_TYPE)


def some_value(rng: random.Random, depth: int = 0) -> object:
    kind = rng.randrange(8 if depth < 4 else 6)
    if kind == 6:
        return [some_value(rng, depth + 1) for _ in range(rng.randrange(5))]
    if kind == 7:
        return {rng.choice("abcdefgh"): some_value(rng, depth + 1) for _ in range(rng.randrange(2))}
    return [
        None,
        True,
        rng.randrange(-(2**40), 2**40),
        rng.random(),
        "é€\U0001f600\n" * rng.randrange(3),
        rng.random() * 1e30,
    ][kind]


def test_random_values_encode_to_the_same_json_and_msgpack_as_redis(both: Comparison):
    rng = random.Random(5)
    for _ in range(100):
        text = json.dumps(some_value(rng), ensure_ascii=rng.random() < 0.5).encode()
        both.call(b"EVAL", b"return cjson.encode(cjson.decode(ARGV[1]))", b"0", text)
        both.call(b"EVAL", b"return cmsgpack.pack(cjson.decode(ARGV[1]))", b"0", text)


def test_cjson_errors_on_corrupt_input_match_redis(both: Comparison):
    rng = random.Random(6)
    for _ in range(200):
        text = bytearray(json.dumps(some_value(rng)).encode())
        for _ in range(rng.randrange(1, 4)):
            text[rng.randrange(len(text))] = rng.choice(b'{}[]",:0123456789eE+-.\\u tfn')
        both.call(b"EVAL", (SHOW + "return show(cjson.decode(ARGV[1]))").encode(), b"0", bytes(text), apart=ADDRESS)
