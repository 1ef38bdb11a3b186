"""Compares the environment, results and errors of Lua scripts with Redis."""

import hashlib
import re

import pytest
from tests.unit.redis_commands.lua import SHOW

lazy from .comparison import Comparison

# Addresses differ between LuaJIT and Lua 5.1.
ADDRESS = re.compile(rb"0x[0-9a-f]+")

RETURNED = [
    "return 1",
    "return 3.99",
    "return -0.5",
    "return 1e300",
    "return 0/0",
    "return 2^53",
    "return",
    "return nil",
    "return true",
    "return false",
    "return 'text'",
    "return ''",
    "return '\\0\\r\\n'",
    "return {}",
    "return {1,2,nil,3}",
    "return {1,{2,{3,'four'}},true,false,5.5}",
    "return {ok='fine'}",
    "return {ok='two\\r\\nlines'}",
    "return {err='abc'}",
    "return {err='A bc\\r\\nd'}",
    "return {err='A bc\\r\\n'}",
    "return {err='x',source='a',line=3}",
    "return {double=1.5}",
    "return {double=3}",
    "return {big_number='123456789012345678901234567890'}",
    "return {verbatim_string={format='txt',string='hello'}}",
    "return {verbatim_string={format='md',string='hello'}}",
    "return {verbatim_string={format='',string='hello'}}",
    "return {verbatim_string={format='markdown',string='hello'}}",
    "return {verbatim_string={format='txt'}}",
    "return {map={a=1}}",
    "return {map={}}",
    "return {set={a=true}}",
    "return {1,{ok='a'},{err='B c'},{double=1.5},{map={a=1}}}",
    "redis.setresp(3) return {true,false,{map={a={double=2}}}}",
    "redis.setresp(3) return true",
    "return function() end",
    "return cjson.null",
    "return coroutine.create(function() end)",
    "return 1, 2",
    "return ...",
    "return redis.error_reply('abc')",
    "return redis.error_reply('A bc')",
    "return redis.error_reply('-A bc')",
    "return redis.error_reply('')",
    "return redis.error_reply(1)",
    "return redis.error_reply()",
    "return redis.status_reply('abc')",
    "return redis.status_reply()",
    "return redis.sha1hex('')",
    "return redis.sha1hex('" + "x" * 200 + "')",
    "return redis.sha1hex(12)",
    "return type(redis.REDIS_VERSION) .. type(redis.REDIS_VERSION_NUM)",
    "return {redis.LOG_DEBUG, redis.LOG_VERBOSE, redis.LOG_NOTICE, redis.LOG_WARNING}",
    "return {redis.REPL_NONE, redis.REPL_AOF, redis.REPL_SLAVE, redis.REPL_REPLICA, redis.REPL_ALL}",
    "return tostring(redis.breakpoint()) .. tostring(redis.replicate_commands())",
    "return tostring(redis.acl_check_cmd('get', 'a'))",
    "redis.log(redis.LOG_DEBUG, 'a', 'b') redis.set_repl(redis.REPL_ALL) redis.debug(1)",
    "return {#KEYS, #ARGV, KEYS[1], ARGV[2]}",
    "return table.getn({1,2}) + table.maxn({1,2,3})",
    "return string.format('%5.2f %s %q', 1.005, 'a', 'b')",
    "return tostring(1e15) .. tostring(0.1) .. tostring(1e100) .. 12 .. 1.5",
    "return {bit.band(0xff, 0x0f), bit.tohex(255), bit.bnot(0), bit.lshift(1, 31), bit.rol(0x12345678, 12)}",
    "return {bit.tobit(2^32 + 5), bit.bswap(0x12345678), bit.arshift(-8, 1), bit.bxor(1, 2, 4), bit.tohex(-1, -4)}",
    "local t = {} for k in pairs(redis.call('time')) do t[#t+1] = k end return t",
    "return type(redis.call('time')[1]) .. #redis.call('time')",
    "return redis.call('ping')",
    "return redis.call('ping', 'a')",
    "return redis.call('echo', 'a')",
    "redis.call('select', 3) redis.call('set', 'here', 1) return redis.call('dbsize')",
    "return redis.call('dbsize')",
    "return redis.call('select', 99)",
    "local done, why = pcall(redis.call, 'get') return {tostring(done), why}",
    "local done, why = pcall(error, {err='x'}) return {tostring(done), why}",
    "local done, why = pcall(error, {other='x'}) return {tostring(done), why.other}",
    "return select('#', pcall(function() return 1, 2, 3 end))",
    "return {xpcall(function() error('x') end, function(e) return 'handled ' .. e end)}",
    "local c = coroutine.wrap(function(a) local b = coroutine.yield(a + 1) return b * 2 end) return {c(1), c(10)}",
    "local c = coroutine.create(function() error('in') end) return {select(2, coroutine.resume(c))}",
    "return tostring(coroutine.running())",
    "return {loadstring('return 1 + 1')(), load(function() return nil end) ~= nil and 1 or 0}",
    "return tostring(loadstring('x y'))",
    "return {(loadstring('x y'))}",
    "return #string.rep('ab', 1000)",
    "return type(collectgarbage('count'))",
    "return unpack({1, 2})",
    "return _VERSION",
]

RAISED = [
    "return redis.call()",
    "return redis.call('nosuch')",
    "return redis.call('get')",
    "return redis.call({})",
    "return redis.call('get', nil)",
    "return redis.call('get', true)",
    "return redis.call('eval', 'return 1', 0)",
    "return redis.call('object', 'nosuch')",
    "return redis.call('object')",
    "return redis.call('function', 'list')",
    "return redis.call('script', 'load', 'x')",
    "return redis.pcall('get')",
    "return redis.pcall('nosuch')",
    "return redis.pcall()",
    "redis.call('set', 's', 'x') return redis.call('incr', 's')",
    "redis.call('set', 's', 'x') return redis.pcall('incr', 's')",
    "redis.call('set', 's', 'x')\n\nredis.call('lpush', 's', 'x')",
    "redis.call('set', 's', 'x') return cjson.encode(redis.pcall('incr', 's').err)",
    "local e = redis.pcall('get') return {tostring(e.ignore_error_stats_update), e.err}",
    "redis.call('set', 'written', '1') error('and then')",
    "return redis.call('get', 'written')",
    "error('x')",
    "error('x', 0)",
    "error({err='A b'})",
    "error({err='A b'}, 0)",
    "error()",
    "error(true)",
    "error(redis.error_reply('MY x'))",
    "local function f() error('deep') end\nlocal function g() f() end\ng()",
    "local x = nil\nreturn x.y",
    "return 1 + {}",
    "return {} .. 'a'",
    "return {} < {}",
    "return #5",
    "nosuch()",
    "local t = {} t.x()",
    "return redis.nosuch('a')",
    "x = 1",
    "return x",
    "redis = 1",
    "redis.call = 1",
    "KEYS = nil",
    "string.x = 1",
    "_G.x = 1",
    "rawset(_G, 'a', 1)",
    "rawset(redis, 'call', 1)",
    "setmetatable(_G, {})",
    "return os.clock()",
    "return io",
    "return debug",
    "return print",
    "return getfenv(1)",
    "setfenv(1, {})",
    "return require('x')",
    "return newproxy()",
    "return dofile",
    "return loadfile",
    "return jit",
    "return package",
    "coroutine.yield()",
    "return coroutine.yield(1)",
    "local ok, e = pcall(coroutine.yield) return e",
    "return redis.setresp(4)",
    "return redis.setresp()",
    "return redis.sha1hex()",
    "redis.log(1)",
    "redis.log('a', 'b')",
    "redis.log(9, 'b')",
    "return redis.set_repl(9)",
    "return redis.set_repl()",
    "return redis.acl_check_cmd('nosuch')",
    "return 1 1",
    "return (",
    "return 'abc",
    "local",
    "#!lua\nreturn 1",
    "#!lua\nerror('third')",
    "#!lua flags=no-writes\nreturn redis.call('set', 'a', '1')",
    "#!lua flags=no-writes,allow-oom\nreturn redis.call('get', 'a')",
    "#!lua flags=no-writes flags=allow-stale\nreturn 1",
    "#!lua flags=x\n",
    "#!lua flags=\nreturn 1",
    "#!lua flags=no-writes,\nreturn 1",
    "#!lua x=y\n",
    "#!js\n",
    "#!lua",
    "#!",
]


@pytest.mark.parametrize("script", RETURNED + RAISED, ids=lambda script: script[:50])
def test_script_reply_matches_redis(both: Comparison, script: str):
    for _ in range(2):  # the second run is cached
        both.call(b"EVAL", script.encode(), b"2", b"k1", b"k2", b"a1", b"a2", apart=ADDRESS)


REPLIES = [
    [b"GET", b"string"],
    [b"GET", b"none"],
    [b"STRLEN", b"string"],
    [b"SET", b"other", b"1"],
    [b"SET", b"string", b"1", b"NX"],
    [b"HGETALL", b"hash"],
    [b"HGETALL", b"none"],
    [b"HGET", b"hash", b"none"],
    [b"HMGET", b"hash", b"f", b"none"],
    [b"LRANGE", b"list", b"0", b"-1"],
    [b"LPOP", b"none"],
    [b"LPOP", b"none", b"2"],
    [b"SMEMBERS", b"set"],
    [b"SISMEMBER", b"set", b"m"],
    [b"ZRANGE", b"scores", b"0", b"-1", b"WITHSCORES"],
    [b"ZSCORE", b"scores", b"a"],
    [b"ZSCORE", b"scores", b"none"],
    [b"ZADD", b"scores", b"INCR", b"1", b"a"],
    [b"ZADD", b"scores", b"NX", b"INCR", b"1", b"a"],
    [b"ZPOPMIN", b"scores"],
    [b"INCRBYFLOAT", b"other", b"0.5"],
    [b"XRANGE", b"stream", b"-", b"+"],
    [b"XINFO", b"GROUPS", b"stream"],
    [b"XREAD", b"STREAMS", b"stream", b"9"],
    [b"TYPE", b"hash"],
    [b"EXISTS", b"hash"],
    [b"LPUSH", b"string", b"x"],
    [b"SCAN", b"0", b"MATCH", b"no*", b"COUNT", b"100"],
]


@pytest.mark.parametrize("command", REPLIES, ids=lambda command: b" ".join(command).decode())
@pytest.mark.parametrize("inner", [2, 3])
def test_reply_conversion_to_and_from_lua_matches_redis(both: Comparison, command: list[bytes], inner: int):
    both.call(b"SET", b"string", b"some text")
    both.call(b"HSET", b"hash", b"f", b"v")
    both.call(b"RPUSH", b"list", b"a", b"b", b"c")
    both.call(b"SADD", b"set", b"m")
    both.call(b"ZADD", b"scores", b"1.5", b"a", b"2", b"b")
    both.call(b"XADD", b"stream", b"1-1", b"f", b"v")
    prepare = SHOW + f"redis.setresp({inner}) "
    both.call(b"EVAL", (prepare + "return show(redis.pcall(unpack(ARGV)))").encode(), b"0", *command)
    both.call(b"EVAL", (prepare + "return redis.call(unpack(ARGV))").encode(), b"0", *command)


NUMBERS = "0 -0 1 -1 1.5 0.1 1/3 1e15 1e16 1e17 1e20 -1e20 1e-7 2^53 2^63 1/0 0/0"


@pytest.mark.parametrize("number", NUMBERS.split())
def test_lua_number_arguments_are_formatted_as_in_redis(both: Comparison, number: str):
    both.call(b"EVAL", f"redis.call('set', 'n', {number}) return redis.call('get', 'n')".encode(), b"0")


def test_eval_argument_errors_match_redis(both: Comparison):
    sha = hashlib.sha1(b"return KEYS[1]").hexdigest().encode()
    for count in (b"x", b"-1", b"2", b"1", b"0", b"1.0", b"9223372036854775808"):
        both.call(b"EVAL", b"return {KEYS[1], ARGV[1]}", count, b"a")
        both.call(b"EVALSHA", sha, count, b"a")
        both.call(b"EVAL_RO", b"return {KEYS[1], ARGV[1]}", count, b"a")
    both.call(b"EVAL", b"return 1")
    both.call(b"EVALSHA", b"abc", b"0")


def test_scripts_are_cached_until_flushed(both: Comparison):
    text = b"return {KEYS[1], 'again'}"
    sha = hashlib.sha1(text).hexdigest().encode()
    both.call(b"EVALSHA", sha, b"1", b"k")
    assert both.call(b"SCRIPT", b"LOAD", text) == b"$40\r\n%b\r\n" % sha
    both.call(b"SCRIPT", b"LOAD", text)
    both.call(b"EVALSHA", sha, b"1", b"k")
    both.call(b"EVALSHA", sha.upper(), b"1", b"k")
    both.call(b"EVALSHA_RO", sha, b"1", b"k")
    both.call(b"SCRIPT", b"EXISTS", sha, sha.upper(), b"x", sha[::-1])
    both.call(b"SCRIPT", b"LOAD", b"return 1 1")
    both.call(b"SCRIPT", b"FLUSH", b"sometimes")
    both.call(b"SCRIPT", b"FLUSH", b"ASYNC")
    both.call(b"SCRIPT", b"EXISTS", sha)
    both.call(b"EVALSHA", sha, b"1", b"k")
    both.call(b"EVAL", text, b"1", b"k")
    both.call(b"EVALSHA", sha, b"1", b"k")
    both.call(b"SCRIPT", b"FLUSH")
    both.call(b"SCRIPT", b"KILL")
    both.call(b"SCRIPT", b"NOSUCH")
    both.call(b"SCRIPT", b"EXISTS")


def test_eval_ro_rejects_writes(both: Comparison):
    both.call(b"SET", b"a", b"1")
    both.call(b"EVAL_RO", b"return redis.call('get', 'a')", b"0")
    both.call(b"EVAL_RO", b"return redis.call('set', 'a', 'b')", b"0")
    both.call(b"EVAL_RO", b"return redis.pcall('del', 'a')", b"0")
    both.call(b"EVAL_RO", b"#!lua\nreturn 1", b"0")
    both.call(b"EVAL_RO", b"#!lua flags=no-writes\nreturn 1", b"0")
    both.call(b"GET", b"a")


def test_keys_expire_inside_scripts_too(both: Comparison):
    both.call(
        b"EVAL", b"redis.call('set', 'a', 1, 'px', 100000) return redis.call('pttl', 'a') > 99000 and 1 or 0", b"0"
    )
    both.call(
        b"EVAL", b"redis.call('set', 'a', 1) redis.call('pexpire', 'a', -1) return redis.call('exists', 'a')", b"0"
    )
