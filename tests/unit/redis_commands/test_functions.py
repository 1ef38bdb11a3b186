"""Compares FUNCTION and FCALL with Redis."""

import pytest

lazy from .comparison import Comparison

LIBRARY = b"""#!lua name=mine
local calls = 0
local function show(keys, arguments) return {keys[1], arguments[1], #keys, #arguments} end
redis.register_function('show', show)
"""
FLAGGED = b"""#!lua name=other
redis.register_function{function_name='Writes', callback=function() return redis.call('set', 'a', 'b') end}
"""
READS = b"""#!lua name=reads
redis.register_function{function_name='reads', callback=function() return redis.call('set', 'a', 'b') end,
    flags={'no-writes', 'allow-stale'}, description='tries to write'}
"""

REFUSED = [
    b"x",
    b"#!lua\nx",
    b"#!lua name=a",
    b"#!lua name=a\n",
    b"#!LUA name=a\n",
    b"#!js name=a\nreturn 1",
    b"#!lua name=a b\n",
    b"#!lua name=a name=b\nreturn 1",
    b"#!lua name=a-b\nreturn 1",
    b"#!lua name=\nreturn 1",
    b"#!lua name=a x=y\nreturn 1",
    b"#!lua name=a\nreturn 1 1",
    b"#!lua name=a\nredis.register_function('f-', function() end)",
    b"#!lua name=a\nredis.register_function('f')",
    b"#!lua name=a\nredis.register_function()",
    b"#!lua name=a\nredis.register_function(1, 2, 3)",
    b"#!lua name=a\nredis.register_function({}, 2)",
    b"#!lua name=a\nredis.register_function('a', 2)",
    b"#!lua name=a\nredis.register_function{}",
    b"#!lua name=a\nredis.register_function{function_name='x'}",
    b"#!lua name=a\nredis.register_function{function_name={}}",
    b"#!lua name=a\nredis.register_function{callback=function() end}",
    b"#!lua name=a\nredis.register_function{function_name='x',callback=1}",
    b"#!lua name=a\nlocal function f() end redis.register_function{function_name='x',callback=f,flags={'q'}}",
    b"#!lua name=a\nlocal function f() end redis.register_function{function_name='x',callback=f,flags=1}",
    b"#!lua name=a\nlocal function f() end redis.register_function{function_name='x',callback=f,description={}}",
    b"#!lua name=a\nlocal function f() end redis.register_function{[{}]=1}",
    b"#!lua name=a\nlocal function f() end redis.register_function{foo=1}",
    b"#!lua name=a\nlocal function f() end redis.register_function('x',f) redis.register_function('x',f)",
    b"#!lua name=a\nredis.call('get','a')",
    b"#!lua name=a\nredis.foo()",
    b"#!lua name=a\nerror('boo')",
    b"#!lua name=a\nx = 1",
    b"#!lua name=a\nlocal t = nil\nt.x = 1",
    b"#!lua name=a\nwhile true do end",
]


@pytest.fixture(autouse=True)
def no_functions(both: Comparison) -> None:
    both.call(b"FUNCTION", b"FLUSH")


@pytest.mark.parametrize("library", REFUSED, ids=lambda library: library.decode()[:60])
def test_function_load_errors_match_redis(both: Comparison, library: bytes):
    both.call(b"FUNCTION", b"LOAD", library)
    both.call(b"FUNCTION", b"LIST")


def test_libraries_are_loaded_replaced_and_deleted(both: Comparison):
    both.call(b"FUNCTION", b"LOAD", LIBRARY)
    both.call(b"FUNCTION", b"LOAD", LIBRARY)
    both.call(b"FUNCTION", b"LOAD", b"REPLACE", LIBRARY)
    both.call(b"FUNCTION", b"LOAD", b"SOMETIMES", LIBRARY)
    both.call(b"FUNCTION", b"LOAD", LIBRARY.replace(b"name=mine", b"name=yours"))
    both.call(b"FUNCTION", b"LIST")
    both.call(b"FUNCTION", b"STATS")
    both.call(b"FUNCTION", b"LIST", b"WITHCODE", b"LIBRARYNAME", b"m*")
    both.call(b"FUNCTION", b"LIST", b"LIBRARYNAME", b"x")
    both.call(b"FUNCTION", b"LIST", b"LIBRARYNAME")
    both.call(b"FUNCTION", b"LIST", b"BOGUS")
    both.call(b"FUNCTION", b"LOAD", b"REPLACE", LIBRARY.replace(b"'show'", b"'shown'"))
    both.call(b"FCALL", b"show", b"0")
    both.call(b"FCALL", b"shown", b"0")
    both.call(b"FUNCTION", b"DELETE", b"nosuch")
    both.call(b"FUNCTION", b"DELETE", b"mine")
    both.call(b"FCALL", b"shown", b"0")
    both.call(b"FUNCTION", b"STATS")
    both.call(b"FUNCTION", b"FLUSH", b"SOMETIMES")
    both.call(b"FUNCTION", b"KILL")


def test_fcall_replies_match_redis(both: Comparison):
    for library in (LIBRARY, FLAGGED, READS):
        both.call(b"FUNCTION", b"LOAD", library)
    both.call(b"FUNCTION", b"LIST", b"LIBRARYNAME", b"reads")
    for count in (b"0", b"1", b"2", b"3", b"-1", b"x"):
        both.call(b"FCALL", b"show", count, b"a", b"b")
    for name in (b"SHOW", b"writes", b"reads", b"nosuch"):
        both.call(b"FCALL", name, b"0")
        both.call(b"FCALL_RO", name, b"0")
    both.call(b"EVAL", b"return KEYS[1]", b"1", b"k")
    source = b"#!lua name=globals\nredis.register_function('globals', function() return KEYS end)"
    both.call(b"FUNCTION", b"LOAD", source)
    both.call(b"FCALL", b"globals", b"0")


def test_function_dumps_are_interchangeable_with_redis(both: Comparison):
    both.call(b"FUNCTION", b"LOAD", LIBRARY)
    ours = both.ours.call(b"FUNCTION", b"DUMP")
    theirs = both.theirs.call(b"FUNCTION", b"DUMP")
    ours, theirs = (dump.split(b"\r\n", 1)[1][:-2] for dump in (ours, theirs))
    for dump in (ours, theirs):
        for policy in ([], [b"APPEND"], [b"REPLACE"], [b"FLUSH"], [b"SOMETIMES"], [b"APPEND", b"x"]):
            both.call(b"FUNCTION", b"RESTORE", dump, *policy)
        both.call(b"FUNCTION", b"FLUSH")
        both.call(b"FUNCTION", b"RESTORE", dump)
        both.call(b"FCALL", b"show", b"1", b"a", b"b")
    both.call(b"FUNCTION", b"RESTORE", b"x")
    both.call(b"FUNCTION", b"RESTORE", ours[:-1] + b"x")


@pytest.mark.parametrize("blank", [b" ", b"  ", b"\t", b"\r", b" \r"])
def test_a_shebang_line_may_have_any_white_space(both: Comparison, blank: bytes) -> None:
    library = b"#!lua%bname=spaced%b\nredis.register_function('one', function() return 1 end)" % (blank, blank)
    both.call(b"FUNCTION", b"LOAD", library)
    assert both.call(b"FCALL", b"one", b"0") == b":1\r\n"
    assert both.call(b"EVAL", b"#!lua%bflags=no-writes%b\nreturn 1" % (blank, blank), b"0") == b":1\r\n"
    assert both.call(b"EVAL", b"#!lua%b\nreturn 1" % blank, b"0") == b":1\r\n"
