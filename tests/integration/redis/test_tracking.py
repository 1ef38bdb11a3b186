"""Clients that cache what they read, and get invalidations when it changes (CLIENT TRACKING)."""

import random
import threading
lazy from collections.abc import Iterator
lazy from pathlib import Path

import pytest
from redis.cache import CacheConfig
from redis.connection import CacheProxyConnection
from tests.harness.waiting import wait_until
from tests.harness.wire import Status, Wire, parse
lazy from tests.harness.network import Network

from .cluster import client_at, cluster
lazy from .cluster import Member, Members


@pytest.fixture(params=["leader", "follower"])
def member(request: pytest.FixtureRequest, shared: Members) -> Member:
    found: Member = getattr(shared, request.param)()
    return found


@pytest.fixture
def tracked(member: Member) -> Iterator[Wire]:
    with Wire(member.port) as wire:
        wire.run("FLUSHALL; DBSIZE")  # the read waits until this member has applied the flush
        wire.call("HELLO", 3)
        assert wire.call("CLIENT", "TRACKING", "ON") == Status(b"OK")
        yield wire


def told(wire: Wire) -> set[bytes] | None:
    """The keys of the next invalidation. None means all keys."""
    kind, keys = wire.reply()  # type: ignore[misc]
    assert kind == b"invalidate"
    return None if keys is None else set(keys)


def test_tracked_key_is_invalidated_once(tracked: Wire, shared: Members) -> None:
    with client_at(shared.leader().port) as other:
        assert tracked.call("GET", "a") is None
        other.mset({"a": 1, "b": 1})
        assert told(tracked) == {b"a"}
        other.set("a", 2)
        assert tracked.call("GET", "b") == b"1"


def test_rename_and_flush_send_invalidations(tracked: Wire, shared: Members) -> None:
    with client_at(shared.leader().port) as other:
        other.set("from", 1)
        assert tracked.call("MGET", "from", "to") == [b"1", None]
        other.rename("from", "to")
        heard = told(tracked)
        assert heard is None or heard | (told(tracked) or set()) == {b"from", b"to"}
        assert tracked.call("GET", "to") == b"1"
        other.flushall()
        assert told(tracked) is None


def test_tracking_off_stops_invalidations(tracked: Wire, shared: Members) -> None:
    info = tracked.call("CLIENT", "TRACKINGINFO")
    assert isinstance(info, dict)
    assert info[b"flags"] == [b"on"]
    tracked.call("GET", "a")
    assert tracked.call("CLIENT", "TRACKING", "OFF") == Status(b"OK")
    with client_at(shared.leader().port) as other:
        other.set("a", 1)
        wait_until(lambda: other.get("a") == b"1")
    assert tracked.call("PING") == Status(b"PONG")


OPTIONS = """
    CACHING yes; TRACKING perhaps; TRACKING on what; TRACKING on PREFIX a; TRACKING on BCAST OPTIN;
    TRACKING on OPTIN OPTOUT; TRACKING on REDIRECT 999999999; TRACKING on REDIRECT x; TRACKING on REDIRECT;
    TRACKING on OPTIN NOLOOP; CACHING no; CACHING what; CACHING; CACHING yes; TRACKING on OPTOUT; TRACKING on BCAST;
    TRACKING off; TRACKING on OPTOUT; CACHING yes; CACHING no; TRACKING off;
    TRACKING on BCAST PREFIX ab PREFIX b PREFIX a;
    TRACKING on BCAST PREFIX c PREFIX ab; TRACKING on BCAST PREFIX b; TRACKING on BCAST PREFIX abc; TRACKING on;
    TRACKING off; TRACKING on BCAST"""


def test_tracking_options_and_trackinginfo_match_redis(shared: Members, redis_server: int) -> None:
    with Wire(shared.leader().port) as ours, Wire(redis_server) as theirs:
        for words in parse(OPTIONS):
            commands = f"CLIENT {' '.join(words)}; CLIENT TRACKINGINFO; CLIENT GETREDIR"
            assert ours.run(commands) == theirs.run(commands), words


def invalidated(port: int, options: str, commands: str, changes: str) -> list[bytes]:
    """Return the keys invalidated for a client that sends `commands` before another client makes `changes`."""
    with Wire(port) as client, Wire(port) as other:
        client.run("FLUSHALL; HELLO 3; SUBSCRIBE end; PUBLISH end ''")
        client.reply()  # the flush is fully processed once both the message and the reply arrive
        client.pipeline(f"CLIENT TRACKING ON {options}; {commands}; ECHO sent")
        received = client.until(b"sent")
        other.run(f"{changes}; PUBLISH end ''")
        received += client.until([b"message", b"end", b""])
        client.pipeline("ECHO done")
        received += client.until(b"done")
    return sorted(key for one in received if isinstance(one, list) and one[:1] == [b"invalidate"] for key in one[1])


@pytest.mark.parametrize(
    ("options", "commands", "changes", "keys"),
    [
        ("", "SET x 1; GET a; MULTI; GET b; EXEC; ZUNION 1 c", "MSET a 1 b 1 c 1 x 2", "a b c"),
        ("", "MULTI; GET a; DISCARD; EVAL \"redis.call('GET', KEYS[1])\" 1 b", "MSET a 1 b 1", "b"),
        ("OPTIN", "GET a; CLIENT CACHING YES; GET b; GET c", "MSET a 1 b 1 c 1", "b"),
        ("OPTIN", "CLIENT CACHING YES; MULTI; PTTL a; GET b; EXEC; GET c", "MSET a 1 b 1 c 1", "a b"),
        ("OPTOUT", "GET a; CLIENT CACHING NO; GET b; GET c", "MSET a 1 b 1 c 1", "a c"),
        ("BCAST", "SET a 1", "HSET b f 1 g 2; COPY b c", "a b c"),
        ("BCAST PREFIX b: PREFIX a:", "GET c", "MSET a 1 a:1 1 b 1 b:2 1 c 1", "a:1 b:2"),
        ("NOLOOP", "MGET a b c; SET a 1; MULTI; INCR b; EXEC; DEL c", "SET c 1", "c"),
        ("BCAST NOLOOP", "MSET a 1 b 1", "SET a 2; SET c 1", "a c"),
    ],
)
def test_invalidations_match_redis(
    member: Member, redis_server: int, options: str, commands: str, changes: str, keys: str
) -> None:
    for port in (redis_server, member.port):
        assert invalidated(port, options, commands, changes) == keys.encode().split()


def test_noloop_option_does_not_affect_replies(member: Member, redis_server: int) -> None:
    commands = """
        FLUSHALL; CLIENT TRACKING ON NOLOOP; RPUSH l a b c; LMPOP 1 l LEFT COUNT 2; INCR l; BLPOP l 1; LPOP l 1;
        MULTI; SET a 1; PING; GET a; EXEC; WATCH a; DEL a; MULTI; SET a 2; EXEC"""
    with Wire(member.port) as ours, Wire(redis_server) as theirs:
        assert ours.run(commands) == theirs.run(commands)


def test_invalidation_arrives_after_the_reply_it_invalidates(member: Member) -> None:
    with Wire(member.port) as wire:
        wire.run("DEL outdated; HELLO 3; CLIENT TRACKING ON")
        wire.pipeline("MULTI; GET outdated; INCR outdated; EXEC")
        assert [None, 1] in wire.until([b"invalidate", [b"outdated"]])


@pytest.mark.parametrize("protocol", [2, 3])
def test_invalidations_are_redirected(member: Member, redis_server: int, protocol: int) -> None:
    """With I/O threads, consecutive connections go to different threads."""
    head = [b"invalidate"] if protocol == 3 else [b"message", b"__redis__:invalidate"]
    for port in (redis_server, member.port):
        with Wire(port) as client, Wire(port) as other:
            with Wire(port) as target:
                id = target.run(f"HELLO {protocol}; CLIENT ID; SUBSCRIBE __redis__:invalidate")[1]
                for wire in (client, other):
                    wire.run(f"CLIENT TRACKING ON REDIRECT {id}; GET a; SET a 1")
                    assert target.reply() == [*head, [b"a"]]
                other.run("CLIENT TRACKING OFF; FLUSHALL")
                assert target.reply() == [*head, None]
            wait_until(lambda id=id, other=other: other.call("CLIENT", "LIST", "ID", id) == b"")
            client.run("HELLO 3; GET a")
            other.call("SET", "a", 2)
            assert client.reply() == [b"tracking-redir-broken", id]
            assert " flags=tR " in str(client.call("CLIENT", "INFO"))


@pytest.mark.long(keep=1)
def test_redis_py_cache_converges_after_concurrent_writes(
    member: Member, shared: Members, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(CacheProxyConnection, "MIN_ALLOWED_VERSION", "7.0.0")  # redis-py's check is overly strict
    names = [f"key/{number}" for number in range(20)]
    stop = threading.Event()

    def write(port: int, seed: int) -> None:
        rng = random.Random(seed)
        with client_at(port) as client:
            while not stop.is_set():
                client.incrby(rng.choice(names), rng.randrange(10))

    ports = [one.port for one in shared.members.values()]
    writers = [threading.Thread(target=write, args=(port, seed)) for seed, port in enumerate(ports)]
    with client_at(member.port, protocol=3, cache_config=CacheConfig()) as reader:
        for writer in writers:
            writer.start()
        try:
            for _ in range(100):
                for name in names:
                    reader.get(name)
        finally:
            stop.set()
            for writer in writers:
                writer.join()
        with client_at(member.port) as sure:
            wait_until(lambda: [reader.get(name) for name in names] == [sure.get(name) for name in names])
            cache = reader.get_cache()
            assert cache is not None
            if member is shared.leader():
                wait_until(lambda: [reader.get(name) for name in names] and cache.size == len(names))


def test_snapshot_install_invalidates_client_caches(tmp_path: Path, network: Network) -> None:
    short_log = {"snapshot_every": 8, "segment_bytes": 2 << 20, "max_snapshot_hold_bytes": 1}
    # With a larger in-flight limit, the link would buffer the write and deliver it as a log entry.
    with cluster(tmp_path, 3, network=network, max_inflight_bytes=1 << 20, **short_log) as made:
        leader, behind = made.leader(), made.follower()
        with Wire(behind.port) as reader, Wire(leader.port) as writer:
            reader.run("HELLO 3; CLIENT TRACKING ON; GET cached")
            network.cut(*made.links_of(behind))
            for number in range(200):
                writer.call("SET", "cached" if number == 100 else "filler", bytes(1 << 19))
            wait_until(lambda: leader.core.gauges()["first_index"] > 20)
            network.heal()
            assert told(reader) is None
