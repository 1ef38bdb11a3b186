"""Compares Lua string patterns with Redis."""

import random
import re

import pytest

from tenure._dev.redis_driver import RedisDriver

from .lua import SHOW
lazy from .comparison import Comparison

# LuaJIT and Lua 5.1 word the errors for invalid patterns differently.
MALFORMED = re.compile(rb"-ERR .*")
PARTS = (
    "a b ab . %a %A %d %s %w %x %z %p [ab] [^a] [a-c] [%d_] []] [^]] "
    "(a) (.) () (a*) ( ) %1 %2 %bab %b() %f[%w] %f[%W] %% ^ $ - ["
)
REPEATS = ["", "", "", "*", "+", "-", "?"]


def pattern(rng: random.Random) -> str:
    parts = [rng.choice(PARTS.split()) + rng.choice(REPEATS) for _ in range(rng.randrange(1, 6))]
    return rng.choice(["", "", "^"]) + "".join(parts) + rng.choice(["", "", "$"])


@pytest.mark.parametrize(
    "call",
    [
        "string.find(ARGV[1], ARGV[2])",
        "string.find(ARGV[1], ARGV[2], 3)",
        "string.find(ARGV[1], ARGV[2], -2)",
        "string.find(ARGV[1], ARGV[2], 1, true)",
        "string.match(ARGV[1], ARGV[2])",
        "string.gsub(ARGV[1], ARGV[2], '<%0>')",
        "string.gsub(ARGV[1], ARGV[2], '%1%%', 2)",
        "string.gsub(ARGV[1], ARGV[2], {a = 1, ab = 'x', [1] = 'one', b = false})",
        "string.gsub(ARGV[1], ARGV[2], function(...) return table.concat({...}, ','):gsub('a', 'b') end)",
        "(function() local t = {} for a, b in ARGV[1]:gmatch(ARGV[2]) do t[#t + 1] = {a, b} end return t end)()",
    ],
)
def test_random_lua_patterns_behave_as_in_redis(both: Comparison, call: str):
    rng = random.Random(call)
    script = (SHOW + f"return show({{{call}}})").encode()
    for _ in range(300):
        text = "".join(rng.choice("aabbc1 _()\0-]") for _ in range(rng.randrange(12)))
        both.call(b"EVAL", script, b"0", text.encode(), pattern(rng).encode(), apart=MALFORMED)


def test_catastrophic_backtracking_hits_the_script_time_limit():
    redis = RedisDriver()
    reply = redis.call(b"EVAL", b"return (('a'):rep(40):find(('a?'):rep(40) .. ('a'):rep(40)))", b"0")
    assert reply == b"-ERR Script ran for too long and was ended. Nothing of it stays.\r\n"
    reply = redis.call(b"EVAL", b"return (('a'):rep(5000):find('.-.-.-.-b'))", b"0")
    assert reply == b"-ERR Script ran for too long and was ended. Nothing of it stays.\r\n"
