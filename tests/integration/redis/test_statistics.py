"""What INFO and CLIENT INFO report, compared with redis-server."""

import time
from typing import Any

import redis
from tests.harness.waiting import wait_until
from tests.harness.wire import Wire

from .cluster import client_at
lazy from .cluster import Member

LOAD = """
    SET a x; GET a; GET b; GET; INCR a; LLEN a; NOSUCH; MGET a b c; GETDEL b; XINFO STREAM b; SELECT 99; EXEC;
    MULTI; GET a; GET b; INCR a; PING; EXEC; MULTI; GET a; DISCARD; EVALSHA none 0; SUNIONSTORE s t; SET short 1 PX 1"""
COUNTERS = ("keyspace_hits", "keyspace_misses", "expired_keys", "evicted_keys", "total_error_replies")


def counts(client: redis.Redis) -> dict[str, Any]:
    info = client.info("all")
    return {name: value for name, value in info.items() if name in COUNTERS or name.startswith("errorstat_")} | {
        name: (value["calls"], value["rejected_calls"], value["failed_calls"])
        for name, value in info.items()
        if name.startswith("cmdstat_") and not name.startswith(("cmdstat_info", "cmdstat_config"))
    }


def counts_of_load(port: int) -> list[dict[str, Any]]:
    with client_at(port) as client, Wire(port) as wire:
        client.flushall()
        client.config_resetstat()
        wire.run(LOAD)
        wait_until(lambda: client.info("stats")["expired_keys"])
        loaded = counts(client)
        client.config_resetstat()
        return [loaded, counts(client)]


def test_command_error_and_keyspace_counters_match_redis(one: Member, redis_server: int) -> None:
    assert counts_of_load(one.port) == counts_of_load(redis_server)


def test_field_expiry_counters_match_redis_7_4(one: Member) -> None:
    with client_at(one.port) as client, Wire(one.port) as wire:
        wire.run("HSET plain a 1; HSETEX some EX 900 FIELDS 3 a 1 b 2 c 3; HSETEX all EX 900 FIELDS 2 a 1 b 2")
        assert client.info("keyspace")["db0"] == {"keys": 3, "expires": 0, "avg_ttl": 0, "subexpiry": 2}
        wire.run("HPEXPIRE some 1 FIELDS 1 a; HPEXPIRE all 1 FIELDS 2 a b")
        wait_until(lambda: client.info("stats")["expired_subkeys"] == 3)
        wait_until(lambda: client.info("keyspace")["db0"]["subexpiry"] == 1)
        assert client.info("stats")["expired_keys"] == 0
        client.config_resetstat()
        assert client.info("stats")["expired_subkeys"] == 0


def test_info_reports_cpu_time_and_network_traffic(one: Member) -> None:
    with client_at(one.port) as client:
        before = time.process_time()
        client.set("a", b"x" * 100_000)
        for _ in range(3):
            client.get("a")
        client.eval_ro("redis.call('GET', 'b') for i = 1, 100000 do end", 0)
        wait_until(lambda: client.info()["instantaneous_ops_per_sec"] and client.info()["keyspace_misses"] == 1)
        info = client.info("all")
        assert before - 0.1 <= info["used_cpu_user"] + info["used_cpu_sys"] <= time.process_time() + 0.1
        assert info["cmdstat_eval_ro"]["usec"] > 20
        assert 100_000 < info["total_net_input_bytes"] < 300_000 < info["total_net_output_bytes"]
        assert "cmdstat_get" not in client.info()


def test_errorstats_names_from_scripts_are_sanitized_and_limited(one: Member) -> None:
    with Wire(one.port) as wire:
        for number in range(150):
            wire.call("EVAL", "return {err = ARGV[1]}", 0, f"A:{number} text")
        with client_at(one.port, protocol=2) as client:
            names = {name for name in client.info("errorstats") if name != "errorstat_ERR"}
        assert names == {f"errorstat_A_{number}" for number in range(128)}


def test_client_info_fields_match_redis(one: Member, redis_server: int) -> None:
    with client_at(one.port) as client, client_at(redis_server) as real:
        ours, theirs = client.client_info(), real.client_info()
    assert ours.keys() >= theirs.keys()
    assert ours["laddr"] == f"127.0.0.1:{one.port}"
    for name in ("flags", "ssub", "multi", "multi-mem", "oll", "events", "redir"):
        assert ours[name] == theirs[name]
