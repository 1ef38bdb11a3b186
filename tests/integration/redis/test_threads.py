"""I/O threads: distribution of clients, consistency across threads, and shutdown."""

import operator
import os
import socket
import threading
lazy from collections.abc import Iterator
lazy from pathlib import Path

import pytest
from tests.harness.local_cluster import CLUSTER_ID
from tests.harness.ports import free_port
from tests.harness.threads import threads_of
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Error, Status, Wire, encode
lazy from tests.harness.network import Network

from tenure._store.machine import KeyValueMachine
from tenure.engine import NativeEngine
from tenure.engine._network.redis_clients import MAX_IO_THREADS
from tenure.errors import InvalidArgument

from .cluster import ENDLESS_S, Member, cluster

REFUSALS = (b"UNKNOWN", b"CLUSTERDOWN", b"TRYAGAIN")


@pytest.fixture
def threaded(tmp_path: Path) -> Iterator[Member]:
    """A single member with three I/O threads."""
    with cluster(tmp_path, 1, redis_io_threads=3) as made:
        yield made.leader()


def names_of_threads() -> list[str]:
    return [thread.name for thread in threads_of()]


def await_no_io_threads() -> None:
    """Wait until the kernel no longer lists any I/O threads."""
    wait_until(lambda: not [name for name in names_of_threads() if name.startswith("tenure-io")])


def test_io_threads_are_named_and_exit_with_their_member(tmp_path: Path) -> None:
    with cluster(tmp_path, 1, redis_io_threads=2):
        wait_until(lambda: {"tenure-io-1", "tenure-io-2"} <= set(names_of_threads()))
    await_no_io_threads()


def test_clients_are_balanced_across_threads_and_load_is_reported(threaded: Member) -> None:
    wires = [Wire(threaded.port) for _ in range(9)]
    try:
        for wire in wires:
            assert wire.call("SET", "k", "v") == Status(b"OK")
            assert wire.call("GET", "k") == b"v"
        load = threaded.front.threads()
        assert [one["clients"] for one in load] == [3, 3, 3]
        assert sum(one["commands"] for one in load) == threaded.counts()["commands"] == 18
        assert sum(one["lease_hits"] for one in load) == threaded.counts()["lease_hits"] == 9
        assert threaded.counts()["writes"] == 9
        wait_until(lambda: all(one["busy_ns"] > 0 and one["passes"] > 0 for one in threaded.front.threads()))
        told = bytes(wires[0].call("INFO", "server")).decode().splitlines()
        assert "io_threads:3" in told
        assert [line for line in told if line.startswith("io_thread_3:clients=3,commands=")]
        # New clients go to the thread with the fewest.
        for wire in wires[::3]:
            wire.close()
        wait_until(lambda: threaded.counts()["clients"] == 6)
        wires = [wire for i, wire in enumerate(wires) if i % 3]
        wires += [Wire(threaded.port) for _ in range(3)]
        wait_until(lambda: [one["clients"] for one in threaded.front.threads()] == [3, 3, 3])
    finally:
        for wire in wires:
            wire.close()


def test_client_list_includes_clients_of_every_thread(threaded: Member) -> None:
    wires = [Wire(threaded.port) for _ in range(12)]
    try:
        for i, wire in enumerate(wires):
            assert wire.call("CLIENT", "SETNAME", f"name-{i}") == Status(b"OK")
        # All clients send CLIENT LIST concurrently, between other commands.
        for wire in wires:
            wire.send((encode("SET", "k", "v") + encode("CLIENT", "LIST") + encode("GET", "k")) * 5)
        for wire in wires:
            for _ in range(5):
                assert wire.reply() == Status(b"OK")
                listed = bytes(wire.reply()).decode().splitlines()
                assert sorted(part for line in listed for part in line.split() if part.startswith("name=")) == sorted(
                    f"name=name-{i}" for i in range(12)
                )
                assert wire.reply() == b"v"
        # Some clients disconnect before the reply.
        for wire in wires[:6]:
            wire.send(encode("CLIENT", "LIST") * 20)
            wire.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\x01\x00\x00\x00\x00\x00\x00\x00")
            wire.close()
        wait_until(lambda: threaded.counts()["clients"] == 6)
        assert len(bytes(wires[-1].call("CLIENT", "LIST")).splitlines()) == 6
    finally:
        for wire in wires:
            wire.close()


def test_mget_is_atomic_during_concurrent_writes(threaded: Member) -> None:
    """An I/O thread must never see a partly applied entry."""
    keys = [f"key-{i}" for i in range(2000)]
    stop = threading.Event()

    def write() -> None:
        with Wire(threaded.port) as wire:
            turn = 0
            while not stop.is_set():
                turn += 1
                wire.send(b"".join(encode("MSET", *(p for k in keys for p in (k, turn + n))) for n in range(4)))
                for _ in range(4):
                    assert wire.reply() == Status(b"OK")

    with Wire(threaded.port) as wire:
        wire.call("MSET", *(part for key in keys for part in (key, 0)))
        writer = threading.Thread(target=write)
        writer.start()
        seen = set()

        def read() -> int:
            wire.send(encode("MGET", *keys) * 4)
            for _ in range(4):
                values = wire.reply()
                assert isinstance(values, list)
                assert len(values) == len(keys)
                assert len(set(values)) == 1
                seen.add(values[0])
            return len(seen)

        try:
            wait_until(lambda: read() > 1)
            for _ in range(40):
                read()
        finally:
            stop.set()
            writer.join()
        assert wire.call("EXISTS", *keys, "none", *keys) == 2 * len(keys)
        assert wire.call("MGET", "none", keys[0], "none") == [None, wire.call("GET", keys[0]), None]


def test_write_acknowledged_on_one_thread_is_visible_on_the_others(threaded: Member) -> None:
    wires = [Wire(threaded.port) for _ in range(3)]
    try:
        for i in range(300):
            assert wires[i % 3].call("SET", "k", i) == Status(b"OK")
            for wire in wires:
                assert wire.call("GET", "k") == str(i).encode()
        assert threaded.counts()["lease_hits"] == 900
    finally:
        for wire in wires:
            wire.close()


@pytest.mark.parametrize("io_threads", [0, 2])
def test_reply_that_arrives_after_the_timeout_is_dropped(tmp_path: Path, network: Network, io_threads: int) -> None:
    """Covers both connected and disconnected clients."""

    def times_out(where: Member) -> bool:
        """Return whether all writes were submitted before timing out. A stall may get some rejected instead."""
        with Wire(where.port) as wire, Wire(where.port) as reader:
            wait_until(lambda: wire.call("SET", "late", 0) == Status(b"OK"))
            gone = [Wire(where.port) for _ in range(8)]
            before = where.counts()["commands"]
            network.cut(*made.links_of(where))
            wire.send(encode("INCR", "late") * 100)
            for one in gone:
                one.send(encode("INCR", "late") * 10)
            wait_until(lambda: where.counts()["commands"] >= before + 180)
            for one in gone:
                one.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\x01\x00\x00\x00\x00\x00\x00\x00")
                one.close()
            reader.send(encode("GET", "late") * 10)
            errors = [bytes(wire.reply()).split()[0] for _ in range(100)]
            assert set(errors) <= set(REFUSALS)
            network.heal()
            for _ in range(10):
                reader.reply()
            counted = wait_until(lambda: type(reply := wire.call("GET", "late")) is bytes and reply)
            assert int(counted) <= 80 + errors.count(b"UNKNOWN"), "a refused write was carried out"
            wait_until(lambda: wire.call("SET", "late", 0) == Status(b"OK"))
            wait_until(lambda: reader.call("GET", "late") == b"0")
        return set(errors) == {b"UNKNOWN"}

    with cluster(tmp_path, 3, network=network, redis_time_limit_ns=400_000_000, redis_io_threads=io_threads) as made:
        wait_until(lambda: times_out(made.leader()))
        wait_until(lambda: times_out(made.follower()))


def test_pipelines_stay_ordered_and_lose_no_write_during_leadership_transfers(tmp_path: Path) -> None:
    with cluster(tmp_path, 3, redis_io_threads=2) as made:
        stop = threading.Event()
        tallies: list[list[int]] = []
        failures: list[BaseException] = []
        progress = [0] * 9  # each client's latest counter value

        def work(number: int, port: int) -> None:
            acknowledged = unknown = last = 0
            try:
                with Wire(port) as wire:
                    while not stop.is_set():
                        wire.send((encode("INCR", f"n{number}") + encode("GET", f"n{number}")) * 10)
                        for _ in range(10):
                            count, seen = wire.reply(), wire.reply()
                            if isinstance(count, Error):
                                unknown += bytes(count).startswith(b"UNKNOWN")
                            else:
                                acknowledged += 1
                                assert isinstance(count, int)
                                assert count > last
                                progress[number] = last = count
                            if not isinstance(seen, Error):
                                assert int(seen or 0) >= last  # type: ignore[call-overload]
            except BaseException as failure:  # noqa: BLE001 - reported by the main thread
                failures.append(failure)
            tallies.append([number, acknowledged, unknown])

        ports = [member.port for member in made.members.values()] * 3
        workers = [threading.Thread(target=work, args=(i, port)) for i, port in enumerate(ports)]
        for worker in workers:
            worker.start()

        def await_progress() -> None:
            wanted = [count + 100 for count in progress]
            wait_until(lambda: failures or all(map(operator.ge, progress, wanted)))

        try:
            for _ in range(4):
                await_progress()
                made.hand_over(made.follower())
            await_progress()
        finally:
            stop.set()
        for worker in workers:
            worker.join(HANG_S)
            assert not worker.is_alive()
        assert not failures, failures
        with Wire(made.leader().port) as wire:
            for number, acknowledged, unknown in tallies:
                assert acknowledged > 0
                assert acknowledged <= int(wire.call("GET", f"n{number}") or 0) <= acknowledged + unknown  # type: ignore[call-overload]


@pytest.mark.parametrize("at_once", [True, False])
def test_member_shuts_down_cleanly_under_client_load(tmp_path: Path, at_once: bool) -> None:
    """Until the connection closes, every command gets exactly one reply or error."""
    with cluster(tmp_path, 1, redis_io_threads=3, shutdown_timeout_s=ENDLESS_S) as made:
        member = made.leader()
        sent = encode("INCR", "n") * 20 + encode("GET", "n") * 20 + encode("CLIENT", "LIST") + encode("MGET", "n", "x")
        began = threading.Barrier(13)
        failures: list[BaseException] = []

        def work() -> None:
            with Wire(member.port) as wire:
                began.wait()
                try:
                    while True:
                        wire.send(sent)
                        for _ in range(20):
                            reply = wire.reply()
                            assert isinstance(reply, int | Error)
                            assert isinstance(reply, int) or reply.split()[0] in REFUSALS
                        for _ in range(22):
                            wire.reply()
                except EOFError, OSError:
                    return
                except BaseException as failure:  # noqa: BLE001 - reported by the main thread
                    failures.append(failure)

        workers = [threading.Thread(target=work) for _ in range(12)]
        for worker in workers:
            worker.start()
        began.wait()
        wait_until(lambda: member.counts()["commands"] > 5000)
        member.close(at_once)
        for worker in workers:
            worker.join(HANG_S)
            assert not worker.is_alive()
        assert not failures, failures
        await_no_io_threads()


def test_shutdown_is_not_blocked_by_clients_that_do_not_read(tmp_path: Path) -> None:
    with cluster(tmp_path, 1, redis_io_threads=2, shutdown_timeout_s=ENDLESS_S) as made:
        member = made.leader()
        with Wire(member.port) as other:
            assert other.call("SET", "v", b"x" * 500_000) == Status(b"OK")
        slow = [Wire(member.port) for _ in range(4)]
        for wire in slow:
            wire.send(encode("GET", "v") * 100)
        wait_until(lambda: member.counts()["lease_hits"] >= 8)
        member.close(False)
        for wire in slow:
            wire.close()


def test_fork_does_not_disturb_client_connections(threaded: Member) -> None:
    with Wire(threaded.port) as wire:
        assert wire.call("SET", "k", "v") == Status(b"OK")
        child = os.fork()
        if child == 0:
            os._exit(0 if not [n for n in names_of_threads() if n.startswith("tenure-io")] else 1)
        assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0
        assert wire.call("GET", "k") == b"v"
        assert wire.call("INCR", "n") == 1


def test_invalid_io_threads_values_are_rejected(tmp_path: Path) -> None:
    def open_with(io_threads: object, redis: str | None = "127.0.0.1:0") -> NativeEngine:
        return NativeEngine(
            KeyValueMachine(), directory=str(tmp_path / "member"), cluster_id=CLUSTER_ID, member_id=1,
            members={1: f"127.0.0.1:{free_port()}"}, redis=redis, io_threads=io_threads,  # type: ignore[arg-type]
        )  # fmt: skip

    for wrong in (-1, MAX_IO_THREADS + 1, True, "2", 1.5, None):
        with pytest.raises(InvalidArgument, match="io_threads"):
            open_with(wrong)
    with pytest.raises(InvalidArgument, match="io_threads"):
        open_with(2, redis=None)
    with open_with(2) as engine:
        assert [one["clients"] for one in engine.redis_threads] == [0, 0]
    with open_with(0) as engine:
        assert list(engine.redis_threads) == []


def test_no_io_threads_are_started_by_default(tmp_path: Path) -> None:
    with cluster(tmp_path, 1) as made:
        assert made.leader().front.threads() == []
        await_no_io_threads()
