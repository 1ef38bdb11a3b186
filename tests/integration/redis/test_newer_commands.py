"""Commands and options added in Redis 7.2 and 7.4, tested over sockets."""

import time

import pytest
from redis.cache import CacheConfig
from tests.harness.waiting import wait_until
from tests.harness.wire import Error, Status, Wire

from . import cluster as clusters
from .cluster import client_at

OK = Status(b"OK")


@pytest.fixture(scope="module")
def group(tmp_path_factory):
    with clusters.cluster(tmp_path_factory.mktemp("group"), 3) as made:
        yield made


@pytest.fixture
def wire(group):
    with Wire(group.follower().port) as connected:
        connected.run("FLUSHALL; DBSIZE")  # the read waits until this member has applied the flush
        yield connected


def test_redis_py_client_side_cache_is_invalidated(group, wire):
    with client_at(group.follower().port, protocol=3, cache_config=CacheConfig()) as client:
        client.set("k", "old")
        assert (client.get("k"), client.get_cache().size) == (b"old", 1)
        wire.call("SET", "k", "new")
        wait_until(lambda: client.get("k") == b"new")


def test_clients_and_scripts_see_version_7_4(wire):
    assert b"redis_version:7.4.0" in wire.call("INFO", "server")
    assert wire.call("EVAL", "return {redis.REDIS_VERSION, redis.REDIS_VERSION_NUM}", 0) == [b"7.4.0", 0x070400]


def test_waitaof_reports_a_synced_majority(wire):
    assert wire.call("WAITAOF", 1, 1, 100) == [1, 1]
    assert all(isinstance(reply, Error) for reply in wire.run("WAITAOF 2 0 0; WAITAOF 0 -1 0; WAITAOF 0 0 -1"))


def test_client_info_shows_library_and_no_touch_flag(wire):
    assert wire.run("CLIENT SETINFO LIB-NAME mine; CLIENT SETINFO lib-ver 1.2; CLIENT NO-TOUCH on") == [OK] * 3
    assert wire.run("CLIENT SETINFO lib-name 'a b'; CLIENT SETINFO colour red") == [
        Error(b"ERR lib-name cannot contain spaces, newlines or special characters."),
        Error(b"ERR Unrecognized option 'colour'"),
    ]
    assert {b"lib-name=mine", b"lib-ver=1.2", b"flags=T"} <= set(wire.call("CLIENT", "INFO").split())
    assert wire.call("CLIENT", "SETINFO", "lib-ver", "9" * 1000) == OK


def test_client_kill_by_age_spares_younger_clients(group, wire):
    assert wire.call("CLIENT", "KILL", "MAXAGE", 0) == Error(b"ERR maxage should be greater than 0")
    old = wire.call("CLIENT", "ID")
    time.sleep(1)  # ages are whole seconds
    with Wire(group.follower().port) as young:
        assert young.run(f"CLIENT KILL ID {old} MAXAGE 1000; CLIENT KILL ID {old} MAXAGE 1") == [0, 1]


def test_command_list_supports_filterby(wire):
    assert wire.call("COMMAND", "LIST", "FILTERBY", "PATTERN", "HP*TIME") == [b"hpexpiretime"]
    assert b"object|freq" in wire.call("COMMAND", "LIST", "FILTERBY", "PATTERN", "object*")
    assert sorted(wire.call("COMMAND", "LIST", "FILTERBY", "ACLCAT", "hash")) == sorted(wire.call("ACL", "CAT", "hash"))
    assert wire.run("COMMAND LIST FILTERBY MODULE json; COMMAND LIST FILTERBY ACLCAT none") == [[], []]
    assert wire.call("COMMAND", "LIST", "FILTERBY", "colour", "red") == Error(b"ERR syntax error")


def test_xread_of_last_entry_blocks_on_an_empty_stream(group, wire):
    wire.pipeline("XREAD BLOCK 0 STREAMS x +")
    with Wire(group.leader().port) as other:
        wait_until(lambda: group.leader().core.gauges()["waiting"])
        other.call("XADD", "x", "5-0", "f", "v")
    assert wire.reply() == [[b"x", [[b"5-0", [b"f", b"v"]]]]]


def test_hexpire_on_a_watched_key_aborts_the_transaction(wire):
    assert wire.run("HSET h f v; WATCH h; HEXPIRE h 100 FIELDS 1 f; MULTI; PING; EXEC")[-1] is None


def test_field_ttl_commands_emit_the_same_events_as_redis(group, wire):
    expected = "new hset hexpire hpersist hexpire hdel hset hdel hexpire hexpired del"
    with Wire(group.leader().port) as listener:
        listener.call("SUBSCRIBE", "__keyspace@0__:h")
        wire.run(
            "CONFIG SET notify-keyspace-events KAn; HSETEX h EX 100 FIELDS 3 a 1 b 2 c 3; HPERSIST h FIELDS 1 a;"
            "HPERSIST h FIELDS 1 a; HGETEX h EX 9 FIELDS 1 a; HGETDEL h FIELDS 1 a; HSETEX h EX 0 FIELDS 1 b 2;"
            "HPEXPIRE h 20 FIELDS 1 c"
        )
        assert [listener.reply()[2].decode() for _ in expected.split()] == expected.split()
        wire.call("CONFIG", "SET", "notify-keyspace-events", "")
