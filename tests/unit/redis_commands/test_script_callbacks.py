"""The time limit and the stack limit hold inside every function that calls back into Lua."""

import subprocess
import sys

import pytest
from tests.harness.waiting import HANG_S

from tenure._dev.redis_driver import RedisDriver

# Each statement calls the function `f`.
CALLERS = [
    "load(f)",
    "loadstring(f, 'name')",
    "pcall(f)",
    "xpcall(f, tostring)",
    "xpcall(error, f)",
    "xpcall(table.sort, f, {1, 2}, f)",
    "pcall(xpcall, load, f, f)",
    "tostring(setmetatable({}, {__tostring = f}))",
    "string.format('%s', setmetatable({}, {__tostring = f}))",
    "string.gsub('x', 'x', f)",
    "string.gsub('x', 'x', setmetatable({}, {__index = f}))",
    "table.sort({1, 2}, f)",
    "local t = setmetatable({}, {__lt = f}) table.sort({t, t})",
    "table.foreach({1}, f)",
    "table.foreachi({1}, f)",
    "coroutine.wrap(f)()",
    "load(coroutine.wrap(f))",
    "string.gsub('x', 'x', coroutine.wrap(f))",
    "coroutine.resume(coroutine.create(f))",
]
TIMED_OUT = "-ERR Script ran for too long and was ended. Nothing of it stays."
ENDLESS_LOOP = "while true do end"
# A bug would hang or crash the process, so run the scripts in a child. They share one thread and its interpreter.
PROGRAM = """
import os, sys, threading
from tenure._dev.redis_driver import RedisDriver
from tenure._redis.scripting.script_runs import limit_scripts

def run():
    redis = RedisDriver()
    for script in map(str.encode, sys.argv[1:]):
        limit_scripts(20 if b"while true" in script else 1000, 10)  # recursion needs time to exhaust the stack
        command = (b"FUNCTION", b"LOAD", script) if script.startswith(b"#!") else (b"EVAL", script, b"0")
        print(redis.call(*command).decode().strip())

# ThreadSanitizer keeps most of a megabyte of its own state on each thread's stack.
threading.stack_size(2 << 20 if os.environ.get("TENURE_SANITIZED") == "thread" else 1 << 20)
thread = threading.Thread(target=run)
thread.start()
thread.join()
"""


def replies_to(*scripts):
    return subprocess.check_output([sys.executable, "-c", PROGRAM, *scripts], text=True, timeout=HANG_S).splitlines()


@pytest.mark.parametrize("caller", CALLERS)
def test_endless_callback_is_stopped_and_the_time_limit_still_works(caller):
    loop, recursion = (f"local function f() {body} end {caller} return 1" for body in (ENDLESS_LOOP, caller))
    looped, after_loop, recursed, after_recursion = replies_to(loop, ENDLESS_LOOP, recursion, ENDLESS_LOOP)
    assert looped == after_loop == after_recursion == TIMED_OUT
    assert recursed in (":1", TIMED_OUT) or "stack overflow" in recursed


@pytest.mark.parametrize("reader", ["function() return ' ' end", "gcinfo"])
def test_load_with_an_endless_reader_times_out(reader):
    assert replies_to(f"load({reader})", ENDLESS_LOOP) == [TIMED_OUT] * 2


def test_recursive_tostring_metamethod_is_aborted():
    assert replies_to("tostring(setmetatable({}, {__tostring = tostring}))") == [TIMED_OUT]


def test_coroutine_inside_a_callback_continues_after_its_time_slice():
    callback = b"coroutine.wrap(function() for i = 1, 2e6 do end end)"
    script = b"redis.call('set', 'a', 1) string.gsub('x', 'x', %b) return redis.call('incr', 'a')" % callback
    assert RedisDriver().call(b"EVAL", script, b"0") == b":2\r\n"


def test_error_handler_runs_after_a_stack_overflow():
    script = "local function f() string.gsub('x', 'x', f) end return select(2, xpcall(f, function() return 7 end))"
    assert replies_to(script) == [":7"]


def test_time_limit_still_works_after_a_library_times_out():
    loaded, later = replies_to(f"#!lua name=endless\n{ENDLESS_LOOP}", ENDLESS_LOOP)
    assert "FUNCTION LOAD timeout" in loaded
    assert later == TIMED_OUT


@pytest.mark.parametrize(
    "condition",
    [
        "load(string.gmatch('return 1 + 2', '.'))() == 3",
        "select(2, load(function() error('failed', 0) end)) == 'failed'",
        "select(2, load(function() return {} end)):find('must return a string')",
        "select(2, load(function() return ')' end)):find('unexpected symbol')",
        "select(2, xpcall(error, function(raised) return raised.code end, {code = 7})) == 7",
        "select('#', xpcall(function(...) return ... end, error, 1, nil, nil)) == 4",
        "select(2, pcall(xpcall, error)):find('function expected, got no value')",
    ],
)
def test_load_and_xpcall_propagate_results_and_errors(condition):
    assert RedisDriver().call(b"EVAL", f"return {condition} and 1".encode(), b"0") == b":1\r\n"
