"""Common client behavior: very long pipelines, unread replies, and server introspection."""

import contextlib
import threading
import time
lazy from pathlib import Path

import pytest
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Error, Status, Wire, encode

from .cluster import client_at, cluster
lazy from .cluster import Member, Members


def test_large_pipeline_completes_without_deadlock(shared: Members) -> None:
    """The client sends the whole pipeline before reading any reply."""
    value = b"x" * 100_000
    for member in (shared.leader(), shared.follower()):
        with client_at(member.port) as client, client.pipeline(transaction=False) as pipeline:
            for i in range(150):
                pipeline.set(f"p{i}", value).get(f"p{i}")
            assert pipeline.execute() == [True, value] * 150


def test_large_pipelined_replies_are_generated_lazily(one: Member) -> None:
    with Wire(one.port) as wire:
        assert wire.call("SET", "v", b"x" * 1_000_000) == Status(b"OK")
        wire.send(encode("GET", "v") * 20_000)  # 20 GB if all replies were buffered at once
        for _ in range(50):
            assert len(bytes(wire.reply())) == 1_000_000  # type: ignore[arg-type]


def test_pipeline_with_unread_replies_completes_after_half_close(one: Member) -> None:
    with Wire(one.port) as wire, Wire(one.port) as other:
        assert other.call("SET", "v", b"x" * 1_000_000) == Status(b"OK")
        wire.send((encode("GET", "v") + encode("INCR", "n")) * 40 + encode("SET", "last", "word"))
        wire.socket.shutdown(1)
        for i in range(40):
            assert len(bytes(wire.reply())) == 1_000_000  # type: ignore[arg-type]
            assert wire.reply() == i + 1
        assert wire.reply() == Status(b"OK")
        with pytest.raises(EOFError):
            wire.reply()
        assert other.call("GET", "last") == b"word"


def test_client_that_exceeds_the_backlog_without_reading_is_disconnected(tmp_path: Path, io_threads: int) -> None:
    with cluster(tmp_path, 1, redis_max_backlog_bytes=1_000_000, redis_io_threads=io_threads) as made:
        member = made.leader()
        with Wire(member.port) as other, Wire(member.port) as stuck, Wire(member.port) as slow:
            assert other.call("SET", "v", b"x" * 500_000) == Status(b"OK")
            many = encode("GET", "v") * 100 + encode("SET", "w", b"y" * 1000) * 30_000

            def send(wire: Wire) -> None:
                with contextlib.suppress(ConnectionError):
                    wire.send(many)

            senders = [threading.Thread(target=send, args=(wire,)) for wire in (stuck, slow)]
            for sender in senders:
                sender.start()
            for _ in range(100):  # reading slowly keeps this client connected beyond the five-second limit
                assert len(bytes(slow.reply())) == 500_000  # type: ignore[arg-type]
                time.sleep(0.07)
            for _ in range(30_000):
                assert slow.reply() == Status(b"OK")
            for sender in senders:
                sender.join(HANG_S)
                assert not sender.is_alive()
            wait_until(lambda: member.counts()["clients"] == 2)
            assert member.counts()["overfull"] == 1


def test_info_has_the_fields_that_clients_rely_on(shared: Members) -> None:
    leader, follower = shared.leader(), shared.follower()
    with client_at(leader.port) as client, client_at(follower.port) as other, Wire(leader.port) as wire:
        found = client.info()
        assert found["role"] == "master"
        assert other.info("replication")["role"] == "slave"
        assert (found["maxmemory_policy"], found["arch_bits"], found["cluster_enabled"]) == ("noeviction", 64, 0)
        assert (found["uptime_in_days"], found["loading"]) == (0, 0)
        assert found["used_memory_rss"] > 1_000_000
        assert found["used_memory"] == found["used_memory_dataset"] > 0
        resident_mib = found["used_memory_rss"] / (1 << 20)
        assert float(found["used_memory_rss_human"].rstrip("M")) == pytest.approx(resident_mib, rel=0.3)
        for section in ("server", "clients", "memory", "persistence", "stats", "replication", "cluster", "keyspace"):
            assert bytes(wire.call("INFO", section)).lower().startswith(b"# " + section.encode())  # type: ignore[arg-type]


def test_config_resetstat_resets_info_counters(one: Member) -> None:
    with client_at(one.port) as client:
        client.set("a", 1)
        for _ in range(10):
            client.get("a")
            client.get("none")
        assert client.info("stats")["keyspace_misses"] >= 10
        before = one.counts()["commands"]
        assert client.config_resetstat()
        found = client.info("stats")
        assert (found["keyspace_hits"], found["keyspace_misses"], found["writes"]) == (0, 0, 0)
        assert found["total_commands_processed"] <= 2
        client.get("a")
        assert client.info("stats")["keyspace_hits"] == 1
        assert one.counts()["commands"] > before  # the monitoring counters are not reset


def test_client_list_filters_by_id_and_type(one: Member) -> None:
    wires = [Wire(one.port) for _ in range(5)]
    try:
        ids = [wire.call("CLIENT", "ID") for wire in wires]
        with client_at(one.port) as client:
            assert {int(found["id"]) for found in client.client_list(client_id=ids[1:3])} == set(ids[1:3])
            assert len(client.client_list(_type="normal")) == 6
            assert client.client_list(_type="pubsub") == []
        assert type(wires[0].call("CLIENT", "LIST", "ID", "x")) is Error
        assert type(wires[0].call("CLIENT", "LIST", "NOPE")) is Error
    finally:
        for wire in wires:
            wire.close()
