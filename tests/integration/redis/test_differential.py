"""Differential tests: a member must give the same replies as redis-server."""

import itertools
import time

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from tests.harness.wire import Error, Wire, encode

lazy from .cluster import Members

KEYS = [b"a", b"b", b"c", b"", b"\x00\r\n"]
keys = st.sampled_from(KEYS)
numbers = st.sampled_from(
    [
        b"0",
        b"1",
        b"-1",
        b"7",
        b"10",
        b"9223372036854775807",
        b"-9223372036854775808",
        b"9223372036854775808",
        b"1.5",
        b"x",
        b"",
        b" 1",
        b"01",
        b"+1",
        b"-0",
    ]
)
values = st.one_of(numbers, st.binary(max_size=20), st.sampled_from([b"x" * 1000]))
# TTLs too long to expire during a test, timestamps in the past, and invalid TTLs.
ttls = st.sampled_from(
    [
        b"1000000",
        b"100000000",
        b"0",
        b"-1",
        b"-100",
        b"x",
        b"1.0",
        b"9223372036854775807",
        b"9223372036854775",
        b"9223372036854776",
        b"-9223372036854775808",
        b"9223372036854775808",
        b"",
    ]
)
ttl_options = st.sampled_from([b"EX", b"px", b"ExAt", b"PXAT"])
set_option = st.one_of(
    st.sampled_from([[b"NX"], [b"xx"], [b"GET"], [b"KEEPTTL"], [b"bogus"], [b"EX"]]),
    st.tuples(ttl_options, ttls).map(list),
)


def command(name: str, *parts: st.SearchStrategy[bytes]) -> st.SearchStrategy[list[bytes]]:
    return st.tuples(st.just(name.encode()), *parts).map(list)


def listed(name: str, part: st.SearchStrategy[bytes]) -> st.SearchStrategy[list[bytes]]:
    return st.lists(part, max_size=4).map(lambda parts: [name.encode(), *parts])


expiry_options = st.lists(st.sampled_from([b"NX", b"xx", b"GT", b"Lt", b"bogus"]), max_size=3)


def expiring(name: str) -> st.SearchStrategy[list[bytes]]:
    return st.tuples(keys, ttls, expiry_options).map(lambda t: [name.encode(), t[0], t[1], *t[2]])


commands = st.one_of(
    command("GET", keys),
    command("set", keys, values),
    st.tuples(keys, values, st.lists(set_option, max_size=3)).map(
        lambda t: [b"SET", t[0], t[1], *itertools.chain(*t[2])]
    ),
    command("SETNX", keys, values),
    command("SETEX", keys, ttls, values),
    command("PSETEX", keys, ttls, values),
    command("GETSET", keys, values),
    command("GETDEL", keys),
    listed("MGET", keys),
    listed("MSET", keys),
    listed("DEL", keys),
    listed("UNLINK", keys),
    listed("EXISTS", keys),
    command("STRLEN", keys),
    command("APPEND", keys, values),
    command("INCR", keys),
    command("DECR", keys),
    command("INCRBY", keys, numbers),
    command("DECRBY", keys, numbers),
    command("GETRANGE", keys, numbers, numbers),
    expiring("EXPIRE"),
    expiring("PEXPIRE"),
    expiring("EXPIREAT"),
    expiring("PEXPIREAT"),
    command("TTL", keys),
    command("PERSIST", keys),
    command("EXPIRETIME", keys),
    command("TYPE", keys),
    command("DBSIZE"),
    listed("FLUSHALL", st.sampled_from([b"ASYNC", b"sync", b"x"])),
    command("FLUSHDB"),
    command("ECHO", values),
    listed("PING", values),
    command("SELECT", st.just(b"0")),
    command("SETRANGEX", keys),
    # An unknown command. Filtered because Hypothesis also draws constants from our source, such as TIME.
    st.lists(values, min_size=1, max_size=5).filter(lambda request: not request[0].replace(b".", b"").isalpha()),
    st.tuples(
        st.sampled_from([b"get", b"set", b"incr", b"mget", b"append", b"ttl", b"strlen"]), st.lists(values, max_size=4)
    ).map(lambda t: [t[0], *t[1]]),
)


def without_ties(requests: list[list[bytes]]) -> list[list[bytes]]:
    """Space TTLs at least 200 seconds apart. With equal TTLs, GT and LT would depend on timing."""
    changed = [list(request) for request in requests]
    for position, request in enumerate(changed, 1):
        is_compared = request[0] in (b"EXPIRE", b"PEXPIRE") and {b"GT", b"Lt"} & set(request[3:])
        if is_compared and request[2].isdigit() and 0 < int(request[2]) < 1 << 62:
            request[2] = b"%d" % (int(request[2]) + 200_000 * position)
    return changed


def with_lookups(requests: list[list[bytes]]) -> list[list[bytes]]:
    """Look up all keys before each DBSIZE, because Redis counts expired keys until it removes them."""
    lookup = [b"EXISTS", *KEYS]
    return [one for request in requests for one in ([lookup, request] if request == [b"DBSIZE"] else [request])]


def run(port: int, requests: list[list[bytes]], pipelined: bool) -> list[object]:
    with Wire(port) as wire:
        wire.call("FLUSHALL")
        if pipelined:
            wire.send(b"".join(encode(*r) for r in requests))
            return [wire.reply() for _ in requests]
        return [wire.call(*r) for r in requests]


def compare(port: int, redis_port: int, requests: list[list[bytes]], pipelined: bool) -> None:
    """Compare the replies. TTLs may differ by the time between the two runs."""
    requests, began = with_lookups(without_ties(requests)), time.monotonic()
    ours, theirs = run(port, requests, pipelined), run(redis_port, requests, pipelined)
    apart_s = time.monotonic() - began + 1  # allow for rounding
    for request, mine, his in zip(requests, ours, theirs, strict=True):
        if request[0].upper() in (b"TTL", b"EXPIRETIME") and all(type(one) is int and one > 0 for one in (mine, his)):
            assert abs(mine - his) <= apart_s, request
        else:
            assert mine == his, request


@settings(
    max_examples=300, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow]
)
@given(requests=st.lists(commands, min_size=1, max_size=25), pipelined=st.booleans())
def test_leader_replies_match_redis(
    shared: Members, redis_server: int, requests: list[list[bytes]], pipelined: bool
) -> None:
    compare(shared.leader().port, redis_server, requests, pipelined)


@settings(
    max_examples=30, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow]
)
@given(requests=st.lists(commands, min_size=1, max_size=12), pipelined=st.booleans())
def test_follower_replies_match_redis(
    shared: Members, redis_server: int, requests: list[list[bytes]], pipelined: bool
) -> None:
    compare(shared.follower().port, redis_server, requests, pipelined)


CONNECTION = [
    [b"AUTH", b"x"],
    [b"AUTH", b"a", b"b", b"c"],
    [b"AUTH", b"other", b"x"],
    [b"AUTH", b"default", b"anything"],
    [b"CLIENT"],
    [b"CLIENT", b"nonsense"],
    [b"CLIENT", b"GETNAME"],
    [b"CLIENT", b"GETNAME", b"x"],
    [b"CLIENT", b"SETNAME", b"a b"],
    [b"CLIENT", b"SETNAME", b"me"],
    [b"client", b"getname"],
    [b"CLIENT", b"SETNAME", b""],
    [b"CLIENT", b"GETNAME"],
    [b"CLIENT", b"NO-EVICT", b"on"],
    [b"CLIENT", b"NO-EVICT", b"x"],
    [b"CONFIG", b"nonsense"],
    [b"CONFIG", b"GET"],
    [b"CONFIG", b"GET", b"SAVE"],
    [b"CONFIG", b"GET", b"nothing-like-it"],
    [b"CONFIG", b"SET", b"a"],
    [b"CONFIG", b"RESETSTAT"],
    [b"COMMAND", b"nonsense"],
    [b"COMMAND", b"COUNT", b"x"],
    [b"COMMAND", b"INFO", b"nonsense"],
    [b"HELLO", b"4"],
    [b"HELLO", b"x"],
    [b"HELLO", b"2", b"what"],
    [b"HELLO", b"2", b"AUTH", b"other", b"x"],
    [b"HELLO", b"3", b"SETNAME", b"a b"],
    [b"SELECT", b"x"],
    [b"SELECT", b"-1"],
    [b"SELECT", b"99"],
    [b"SELECT", b"99999999999"],
    [b"SELECT", b"0"],
    [b"FLUSHALL", b"a", b"b"],
    [b"EXPIRE", b"a", b"10", b"bogus"],
    [b"EXPIRE", b"a", b"x", b"bogus"],
    [b"EXPIRE", b"a", b"x", b"NX", b"GT"],
    [b"EXPIRE", b"a", b"10", b"GT", b"LT"],
    [b"EXPIRE", b"a", b"10", b"XX", b"LT", b"GT", b"NX"],
    [b"EXPIRE", b"a", b"10", b"NX", b"NX"],
    [b"GET", b"none"],
    [b"QUIT"],
]


def test_connection_command_replies_match_redis(shared: Members, redis_server: int) -> None:
    with Wire(shared.leader().port) as ours, Wire(redis_server) as theirs:
        for request in CONNECTION:
            assert ours.call(*request) == theirs.call(*request), request


def test_resp3_replies_match_redis(shared: Members, redis_server: int) -> None:
    with Wire(shared.leader().port) as ours, Wire(redis_server) as theirs:
        mine, his = ours.call("HELLO", 3), theirs.call("HELLO", 3)
        assert isinstance(mine, dict)
        assert isinstance(his, dict)
        assert mine.keys() == his.keys()
        assert mine[b"proto"] == 3
        for request in (
            [b"GET", b"none"],
            [b"MGET", b"none", b"none"],
            [b"CONFIG", b"GET", b"save"],
            [b"TTL", b"none"],
        ):
            ours.send(encode(*request))
            theirs.send(encode(*request))
            assert ours.reply() == theirs.reply()


# Redis's internal and debugging commands.
NOT_FOR_USERS = {b"debug", b"pfdebug", b"pfselftest", b"restore-asking"}


def test_command_list_includes_every_redis_command(shared: Members, redis_server: int) -> None:
    with Wire(shared.leader().port) as ours, Wire(redis_server) as theirs:
        mine, his = (set(wire.call("COMMAND", "LIST")) for wire in (ours, theirs))  # type: ignore[call-overload]
    assert {name for name in his if b"|" not in name} - mine <= NOT_FOR_USERS


BROKEN = [
    b"*1\r\n$-5\r\n",
    b"*1\r\n!4\r\nPING\r\n",
    b"*x\r\n",
    b"*1\r\n$99999999999\r\n",
    b"GET 'a\r\n",
    b"*" + b"1" * 66000,
    b"x" * 66000,
]


@pytest.mark.parametrize("data", BROKEN)
def test_malformed_request_gets_an_error_and_closes_the_connection(
    shared: Members, redis_server: int, data: bytes
) -> None:
    replies = []
    for port in (shared.leader().port, redis_server):
        with Wire(port) as wire:
            wire.send(b"PING\r\n" + data)
            replies.append([wire.reply(), wire.reply()])
            with pytest.raises((EOFError, ConnectionResetError)):
                wire.reply()
    assert replies[0] == replies[1]
    assert type(replies[0][1]) is Error


def test_command_getkeys_for_migrate_matches_redis(shared: Members, redis_server: int) -> None:
    commands = "COMMAND GETKEYS MIGRATE h 1 a 0 9 COPY; COMMAND GETKEYS MIGRATE h 1 '' 0 9 AUTH keys KEYS a b"
    with Wire(shared.leader().port) as ours, Wire(redis_server) as theirs:
        assert ours.run(commands) == theirs.run(commands)
