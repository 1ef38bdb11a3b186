"""Lua scripts and functions on any member, and the effect of long-running ones on other clients."""

import contextlib
from concurrent.futures import Future, ThreadPoolExecutor
lazy from collections.abc import Callable, Iterator
lazy from pathlib import Path

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from tests.harness.redis_limits import long_time_limits
from tests.harness.timing import SHORT_PROMISES
from tests.harness.waiting import wait_until
from tests.harness.wire import Wire
lazy from tests.harness.network import Network

from .cluster import client_at, cluster
lazy from .cluster import Member, Members

ADD = "redis.call('INCRBY', KEYS[1], ARGV[1]) return redis.call('GET', KEYS[1])"
ENDLESS = "redis.call('SET', 'half', 'done') while true do end"
LIBRARY = """#!lua name=counters
redis.register_function('add', function(keys, args) return redis.call('INCRBY', keys[1], args[1]) end)
redis.register_function{function_name='look', flags={'no-writes'},
    callback=function(keys) return redis.call('GET', keys[1]) end}
redis.register_function('spin', function() redis.call('SET', 'half', 'done') while true do end end)
"""


def client_of(member: Member, protocol: int = 2) -> redis.Redis:
    return client_at(member.port, protocol=protocol, decode_responses=True, retry=Retry(NoBackoff(), 0))


@pytest.fixture(params=["leader", "follower"])
def client(request: pytest.FixtureRequest, shared: Members) -> Iterator[redis.Redis]:
    member = shared.leader() if request.param == "leader" else shared.follower()
    with client_of(member, 2 if request.param == "leader" else 3) as made:
        made.flushdb()
        made.script_flush()
        made.function_flush()
        yield made


@contextlib.contextmanager
def running(member: Member, begin: Callable[[redis.Redis], object]) -> Iterator[Future[object]]:
    """Start an endless script from another client. Yields the future of its result."""
    with client_of(member) as other, ThreadPoolExecutor(1) as beside:
        future = beside.submit(begin, other)
        yield future


def test_script_can_write_through_leader_or_follower(client: redis.Redis) -> None:
    assert client.eval(ADD, 1, "n", 5) == "5"
    add = client.register_script(ADD)
    assert [add(["n"], [i]) for i in range(3)] == ["5", "6", "8"]
    client.lpush("list", 1)
    with pytest.raises(redis.ResponseError, match="WRONGTYPE"):
        client.eval(ADD, 1, "list", 1)


def test_failed_script_keeps_its_earlier_writes_like_redis(client: redis.Redis) -> None:
    with pytest.raises(redis.ResponseError, match="on purpose"):
        client.eval("redis.call('SET', 'a', 1) return redis.error_reply('ERR on purpose')", 0)
    assert client.get("a") == "1"


def test_script_load_and_flush_apply_to_every_member(client: redis.Redis, shared: Members) -> None:
    sha = client.script_load(ADD)
    for member in shared.members.values():
        with client_of(member) as other:
            assert other.script_exists(sha, "0" * 40) == [True, False]
            other.evalsha(sha, 1, "n", 1)
    assert client.get("n") == "3"
    client.script_flush()
    for member in shared.members.values():
        with client_of(member) as other, pytest.raises(redis.exceptions.NoScriptError):
            other.evalsha(sha, 1, "n", 1)


def test_failing_scripts_do_not_abort_a_transaction(client: redis.Redis) -> None:
    with client.pipeline(transaction=True) as together:
        together.set("n", 1)
        together.eval(ADD, 1, "n", 2)
        together.evalsha("f" * 40, 0)
        together.eval("return redis.call('LPUSH', 'n', 1)", 0)
        together.get("n")
        replies = together.execute(raise_on_error=False)
    assert replies[:2] == [True, "3"]
    assert isinstance(replies[2], redis.exceptions.NoScriptError)
    assert isinstance(replies[3], redis.ResponseError)
    assert replies[4] == "3"


def test_functions_are_replicated_and_can_be_dumped_and_restored(client: redis.Redis, shared: Members) -> None:
    assert client.function_load(LIBRARY) == "counters"
    for member in shared.members.values():
        with client_of(member) as other:
            other.fcall("add", 1, "n", 2)
    assert client.fcall_ro("look", 1, "n") == "6"
    with pytest.raises(redis.ResponseError, match="write flag"):
        client.fcall_ro("add", 1, "n", 2)
    dump = client.function_dump()
    client.function_delete("counters")
    with pytest.raises(redis.ResponseError, match="not found"):
        client.fcall("look", 1, "n")
    client.function_restore(dump)
    assert client.fcall("look", 1, "n") == "6"


def test_read_only_script_appends_no_log_entry(shared: Members) -> None:
    leader = shared.leader()
    with client_of(leader) as client:
        client.set("a", "here")
        client.eval("return redis.call('GET', KEYS[1])", 1, "a")  # the first call stores the script
        entries, hits = leader.core.gauges()["last_index"], leader.counts()["lease_hits"]
        for _ in range(20):
            assert client.eval("return redis.call('GET', KEYS[1])", 1, "a") == "here"
        assert leader.core.gauges()["last_index"] == entries
        assert leader.counts()["lease_hits"] >= hits + 20


@pytest.mark.usefixtures("soon_busy")
def test_reads_continue_during_a_busy_script_and_script_kill_rolls_it_back(
    client: redis.Redis, shared: Members
) -> None:
    leader = shared.leader()
    client.set("a", "here")
    with client_of(leader) as there, running(leader, lambda other: other.eval(ENDLESS, 0)) as script:
        wait_until(lambda: told_busy(client))
        term = leader.core.gauges()["term"]
        for _ in range(50):
            assert there.get("a") == "here"
            assert there.get("half") is None
        assert leader.leads()
        assert leader.core.gauges()["term"] == term
        with pytest.raises(redis.ResponseError, match="SCRIPT KILL"):
            client.function_kill()
        assert client.script_kill()
        with pytest.raises(redis.ResponseError, match="killed"):
            script.result()
    assert client.exists("half") == 0
    assert client.incr("n") == 1
    with pytest.raises(redis.ResponseError, match="No scripts in execution"):
        client.script_kill()


def told_busy(client: redis.Redis) -> bool:
    try:
        client.set("b", 1)
    except redis.ResponseError as error:
        return "BUSY" in str(error) or "busy" in str(error)
    return False


@pytest.mark.usefixtures("soon_busy")
def test_busy_function_is_stopped_by_function_kill_but_not_script_kill(client: redis.Redis, shared: Members) -> None:
    client.function_load(LIBRARY)
    with running(shared.leader(), lambda other: other.fcall("spin", 0)) as function:
        wait_until(lambda: told_busy(client))
        told = client.function_stats()
        told = told if isinstance(told, dict) else dict(zip(told[::2], told[1::2], strict=True))
        assert "spin" in str(told["running_script"])
        with pytest.raises(redis.ResponseError, match="FUNCTION KILL"):
            client.script_kill()
        client.function_kill()
        with pytest.raises(redis.ResponseError, match="killed"):
            function.result()
    assert client.exists("half") == 0


@pytest.mark.usefixtures("soon_busy")
def test_killing_a_script_does_not_abort_the_rest_of_its_transaction(client: redis.Redis, shared: Members) -> None:
    def together(other: redis.Redis) -> list[object]:
        with other.pipeline(transaction=True) as pipe:
            pipe.set("before", 1)
            pipe.eval(ENDLESS, 0)
            pipe.set("behind", 1)
            return pipe.execute(raise_on_error=False)

    with running(shared.leader(), together) as transaction:
        wait_until(lambda: told_busy(client))
        assert client.exists("before") == 0
        client.script_kill()
        replies = transaction.result()
    assert replies[0] is True
    assert "killed" in str(replies[1])
    assert replies[2] is True
    assert client.exists("before", "half", "behind") == 2


def test_script_is_aborted_at_the_time_limit(shared: Members) -> None:
    with long_time_limits(script_ms=200, busy_after_ms=100), client_of(shared.follower()) as client:
        with pytest.raises(redis.ResponseError, match="ran for too long"):
            client.eval(ENDLESS, 0)
        assert client.exists("half") == 0


@pytest.mark.usefixtures("soon_busy")
def test_running_script_is_retried_on_the_new_leader_after_a_partition(tmp_path: Path, network: Network) -> None:
    """The script restarts from the beginning, and its writes on the old leader are discarded."""
    script = "redis.call('INCR', 'runs') if redis.call('EXISTS', 'stop') == 1 then return 'ended' end while true do end"
    with cluster(tmp_path, 3, SHORT_PROMISES, network=network) as apart:
        old = apart.leader()
        with running(old, lambda other: other.eval(script, 0)) as ended:
            with client_of(old) as there:
                wait_until(lambda: told_busy(there))
            network.cut(*apart.links_of(old))
            with client_of(apart.elect(old)) as client:
                client.set("stop", 1)
                network.heal()
                assert ended.result() == "ended"
                assert client.get("runs") == "1"


def test_writes_to_keys_with_a_common_prefix_replicate_correctly(shared: Members) -> None:
    """The log omits an element's key if it is the same as the previous element's."""
    script = "for _, key in ipairs(KEYS) do redis.call('SADD', key, key) end"
    keys = [b"jobs:1", b"jobs", b""]
    with Wire(shared.follower().port) as wire:
        wire.call("FLUSHALL")
        wire.call("EVAL", script, len(keys), *keys)
        assert [wire.call("SMEMBERS", key) for key in keys] == [[key] for key in keys]
