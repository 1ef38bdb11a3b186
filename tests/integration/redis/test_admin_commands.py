"""Administrative commands such as MONITOR, CLIENT PAUSE and CLIENT REPLY."""

import contextlib
import re
import time
lazy from pathlib import Path

import pytest
import redis
from tests.harness.waiting import wait_until
from tests.harness.wire import Error, Status, Wire, encode

from .cluster import ENDLESS_S, client_at, cluster
lazy from .cluster import Member

LINE = re.compile(rb'^\d{10}\.\d{6} \[(\d+) 127\.0\.0\.1:\d+\] (".*")$')


def watched(port: int) -> list[tuple[bytes, bytes]]:
    """The database and the arguments in each line of MONITOR output."""
    with Wire(port) as watcher, Wire(port) as other:
        assert watcher.call("MONITOR") == Status(b"OK")
        for request in (
            ("SET", "a b", b'\x00\xff"\\\r\n\t~'),
            ("SELECT", "3"),
            ("INCR", "n"),
            ("CONFIG", "GET", "save"),
        ):
            other.call(*request)
        other.call("SET", "n", "x")
        found = []
        while not found or not found[-1][1].endswith(b'"x"'):
            match = LINE.match(bytes(watcher.reply()))
            assert match
            found.append((match[1], match[2]))
        return found


def test_a_monitor_sees_the_commands_of_other_clients(tmp_path: Path, redis_server: int, io_threads: int) -> None:
    with cluster(tmp_path, 1, redis_io_threads=io_threads) as made:
        port = made.leader().port
        assert watched(port) == watched(redis_server)
        with Wire(port) as client:  # commands still work after the monitor disconnects
            assert client.call("PING") == Status(b"PONG")


def test_monitor_hides_passwords(one: Member) -> None:
    with Wire(one.port) as watcher, Wire(one.port) as other:
        assert watcher.call("MONITOR") == Status(b"OK")
        other.call("AUTH", "default", "secret")
        other.call("HELLO", "3", "AUTH", "default", "secret")
        other.call("PING")
        assert b"secret" not in bytes(watcher.reply())


def test_monitor_that_does_not_read_is_disconnected(one: Member) -> None:
    with Wire(one.port) as watcher, Wire(one.port) as other:
        assert watcher.call("MONITOR") == Status(b"OK")
        for _ in range(30):
            assert other.call("SET", "v", b"x" * 1_000_000) == Status(b"OK")
        with contextlib.suppress(EOFError, ConnectionError):
            for _ in range(30):
                watcher.reply()
            pytest.fail("it was sent everything")


def await_held_back(port: int, client: Wire) -> None:
    """Wait until the member has buffered a request from this client without running it."""
    address = " addr={}:{} ".format(*client.socket.getsockname())
    with Wire(port) as wire:
        wait_until(
            lambda: any(
                address in line and " qbuf=0 " not in line for line in wire.call("CLIENT", "LIST").decode().splitlines()
            )
        )


def test_client_pause_delays_commands_until_it_ends(tmp_path: Path, io_threads: int) -> None:
    with cluster(tmp_path, 1, redis_io_threads=io_threads) as made:
        port = made.leader().port
        with client_at(port) as operator, Wire(port) as writer, Wire(port) as reader:
            operator.set("a", 1)
            assert operator.client_pause(ENDLESS_S * 1000, all=False)
            writer.send(encode("INCR", "a") + encode("GET", "a"))
            await_held_back(port, writer)
            assert reader.call("GET", "a") == b"1"
            began = time.monotonic()
            assert operator.client_pause(300, all=False)  # replaces the endless pause
            assert (writer.reply(), writer.reply()) == (2, b"2")
            assert time.monotonic() - began >= 0.3

            assert operator.client_pause(ENDLESS_S * 1000)
            reader.send(encode("GET", "a"))
            await_held_back(port, reader)
            assert operator.client_unpause()
            assert reader.reply() == b"2"


def test_client_reply_modes_match_redis(one: Member, redis_server: int) -> None:
    requests = [
        ("SET", "a", "1"),
        ("CLIENT", "REPLY", "SKIP"),
        ("INCR", "a"),
        ("GET", "a"),
        ("CLIENT", "REPLY", "SKIP"),
        ("GET", "a"),
        ("CLIENT", "REPLY", "OFF"),
        ("INCR", "a"),
        ("GET", "a"),
        ("CLIENT", "REPLY", "SKIP"),
        ("PING",),
        ("NO", "SUCH"),
        ("CLIENT", "REPLY", "ON"),
        ("GET", "a"),
        ("CLIENT", "REPLY", "NOPE"),
        ("ECHO", "end"),
    ]
    found = []
    for port in (redis_server, one.port):
        with Wire(port) as client:
            client.send(b"".join(encode(*request) for request in requests))
            replies = [client.reply()]
            while replies[-1] != b"end":
                replies.append(client.reply())
            found.append(replies)
    assert found[0] == found[1]
    assert type(found[0][-2]) is Error


def test_latency_commands_match_redis_when_nothing_was_slow(one: Member, redis_server: int) -> None:
    for request in (("LATEST",), ("HISTORY", "command"), ("RESET",)):
        with Wire(redis_server) as theirs, Wire(one.port) as ours:
            assert ours.call("LATENCY", *request) == theirs.call("LATENCY", *request)


def test_config_set_accepts_current_values_but_rejects_changes_to_startup_settings(one: Member) -> None:
    with client_at(one.port) as client:
        assert client.config_set("save", "")
        assert client.config_set("appendonly", "yes", "maxmemory-policy", "noeviction", "notify-keyspace-events", "")
        with pytest.raises(redis.ResponseError, match="in the member's startup settings"):
            client.config_set("maxclients", "100")
        with pytest.raises(redis.ResponseError, match="config file"):
            client.config_rewrite()


def test_memory_and_help_subcommands_are_supported(one: Member) -> None:
    with client_at(one.port) as client:
        stats = client.memory_stats()
        assert stats["total.allocated"] > stats["dataset.bytes"]
        assert b"INFO" in client.execute_command("MEMORY", "DOCTOR")
        for name in ("CLIENT", "CONFIG", "SLOWLOG", "PUBSUB"):
            assert client.execute_command(name, "HELP")


def test_paused_command_is_dropped_if_its_client_disconnects(one: Member) -> None:
    with Wire(one.port) as operator, Wire(one.port) as late:
        assert operator.call("CLIENT", "PAUSE", ENDLESS_S * 1000, "WRITE") == Status(b"OK")
        for _ in range(5):
            with Wire(one.port) as client:
                client.send(encode("INCR", "n"))
                await_held_back(one.port, client)
        late.send(encode("INCR", "n"))
        await_held_back(one.port, late)
        wait_until(lambda: one.counts()["clients"] == 2)
        assert operator.call("CLIENT", "UNPAUSE") == Status(b"OK")
        assert late.reply() == 1


@pytest.mark.parametrize("by_address", [False, True])
def test_client_kill_on_self_replies_before_disconnecting(one: Member, by_address: bool) -> None:
    with Wire(one.port) as wire, Wire(one.port) as other:
        assert other.call("PING") == Status(b"PONG")
        own = "{}:{}".format(*wire.socket.getsockname())
        kill = f"CLIENT KILL {own}" if by_address else "CLIENT KILL TYPE normal SKIPME no"
        wire.pipeline(f"SET before 1; {kill}; SET after 1")
        assert [wire.reply(), wire.reply()] == [Status(b"OK"), Status(b"OK") if by_address else 2]
        with pytest.raises(EOFError):
            wire.reply()
    with Wire(one.port) as wire:
        assert wire.call("MGET", "before", "after") == [b"1", None]
