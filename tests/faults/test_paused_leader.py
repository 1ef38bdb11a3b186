"""The leader is paused, a new leader acknowledges a write, and then reads are queued on the old leader's sockets.

On resuming, the old leader handles the reads before it learns of the election. It still believes that it is the leader
and has a lease, so only the expiry check prevents a stale read. Every round asserts this order: the write was
acknowledged before the first read was sent, and the old process answered after SIGCONT. In even rounds, peer messages
to the old leader are blocked until it has answered. In odd rounds, they race with the reads.

The reads come from Python threads and from Redis clients. The latter are served by native I/O threads (`io_threads`),
which see those requests first when they resume.

The control test uses a build without the expiry check (see `unguarded.py`) and must find stale reads.
"""

import contextlib
import socket
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from tests.faults.checks import check_by_command, check_cluster
from tests.faults.clients import Book
from tests.faults.raw_redis import redis_client, redis_reads, replies, request
from tests.faults.timing import SHORT_PROMISE
from tests.faults.unguarded import unguarded_packages
from tests.harness.member_connection import Connection
from tests.harness.process_cluster import ProcessCluster
from tests.harness.waiting import wait_until

from tenure.sim.linearizability import Verdict, check

READERS = 12
REDIS_READERS = 8
REDIS_READS = 3  # pipelined reads per client


@dataclass
class Tally:
    """Read outcomes, summed over all rounds."""

    reads: int = 0
    fresh: int = 0
    refused: int = 0
    stale_unaware: int = 0  # in rounds where messages to the old leader were blocked
    stale_racing: int = 0
    as_leader: int = 0  # answered while the old process still believed it was leader
    redis_reads: int = 0
    redis_fresh: int = 0
    redis_refused: int = 0
    redis_stale: int = 0


def stopped_leader_round(cluster: ProcessCluster, book: Book, number: int, tally: Tally) -> None:
    old = cluster.leader_id()
    others = cluster.others(old)
    process = cluster.processes[old]
    unaware = number % 2 == 0
    key = f"round-{number}"
    with contextlib.ExitStack() as stack:
        writer = stack.enter_context(cluster.connect(old))
        readers = [stack.enter_context(cluster.connect(old)) for _ in range(READERS)]
        before = book.run(writer, "writer", "set", key, "before")
        assert before is not None
        assert before["status"] == "ok", before
        for i, reader in enumerate(readers):  # wait until every reader gets lease reads
            answer = wait_until(lambda i=i, reader=reader: read_by_lease(book, reader, i, key), "a read by the lease")
            assert answer["out"] == "before", answer
        clients = [stack.enter_context(contextlib.closing(redis_client(cluster, old))) for _ in range(REDIS_READERS)]
        for client in clients:
            assert redis_reads(client, key, 1) == [b"before"]

        cluster.freeze(old)
        if unaware:
            assert cluster.network is not None
            cluster.network.cut(*((other, old) for other in others))
        successor = cluster.elect()
        after = book.run(stack.enter_context(cluster.connect(successor)), "writer", "set", key, "after")
        assert after is not None
        assert after["status"] == "ok", after
        acknowledged_ns = time.monotonic_ns()

        calls = []
        for i, reader in enumerate(readers):
            calls.append(time.monotonic_ns())
            mode = "lease" if i % 4 == 3 else "lease_only"
            reader.send(op="get", key=key, mode=mode, with_state=True, timeout=3.0)
        for client in clients:
            client.sendall(request(key) * REDIS_READS)
        assert min(calls) > acknowledged_ns
        resumed_ns = time.monotonic_ns()
        cluster.resume(old)
        for i, reader in enumerate(readers):
            if unaware and i % 4 == 3:
                continue  # the ReadIndex fallback needs the network
            settle_read(book, tally, reader, i, key, calls[i], process.pid, resumed_ns, unaware)
        if unaware:
            assert cluster.network is not None
            cluster.network.heal()
            for i in range(3, READERS, 4):
                settle_read(book, tally, readers[i], i, key, calls[i], process.pid, resumed_ns, unaware)
        for client in clients:
            count_redis_reads(tally, replies(client, REDIS_READS))
            wait_until(lambda client=client: read_again(tally, client, key), "a Redis client is answered again")
    cluster.converge()


def read_by_lease(book: Book, reader: Connection, i: int, key: str) -> dict[str, Any] | None:
    answer = book.run(reader, f"reader-{i}", "get", key, mode="lease_only")
    return answer if answer["status"] == "ok" else None


def read_again(tally: Tally, client: socket.socket, key: str) -> bool:
    fresh = tally.redis_fresh
    count_redis_reads(tally, redis_reads(client, key, 1))
    return tally.redis_fresh > fresh


def count_redis_reads(tally: Tally, answers: list[bytes]) -> None:
    """Count each reply as rejected, fresh or stale."""
    for answer in answers:
        tally.redis_reads += 1
        if answer.startswith(b"-"):
            assert answer.split()[0] in (b"-TRYAGAIN", b"-CLUSTERDOWN"), answer
            tally.redis_refused += 1
        elif answer == b"after":
            tally.redis_fresh += 1
        else:
            assert answer == b"before", answer
            tally.redis_stale += 1


def settle_read(
    book: Book,
    tally: Tally,
    reader: Connection,
    i: int,
    key: str,
    call_ns: int,
    pid: int,
    resumed_ns: int,
    unaware: bool,
) -> None:
    answer = reader.receive()
    book.note(f"reader-{i}", "get", key, None, call_ns, answer)
    assert answer["pid"] == pid, "the read was answered by another process"
    assert answer["answered_ns"] > resumed_ns, "the read was answered before the leader went on"
    tally.reads += 1
    tally.as_leader += answer.get("state") == "leader"
    if answer["status"] != "ok":
        tally.refused += 1
    elif answer["out"] == "after":
        tally.fresh += 1
    else:
        assert answer["out"] == "before", answer
        assert answer["how"] == "lease", answer
        tally.stale_unaware += unaware
        tally.stale_racing += not unaware


def test_paused_leader_serves_no_stale_read(tmp_path: Path, book: Book, long: bool) -> None:
    rounds = 50 if long else 6
    tally = Tally()
    with ProcessCluster(tmp_path, network="proxy", config=SHORT_PROMISE, io_threads=2) as cluster:
        assert all(process.ready["expiry_checked"] for process in cluster.processes.values())
        for number in range(rounds):
            stopped_leader_round(cluster, book, number, tally)
        print(tally)
        assert tally.stale_unaware == tally.stale_racing == 0, f"stale reads: {tally}"
        assert tally.redis_stale == 0, f"stale reads: {tally}"
        assert tally.redis_fresh >= rounds * REDIS_READERS
        assert tally.reads == rounds * READERS
        assert tally.as_leader >= rounds // 2 * READERS // 2, f"the old leader was told too early: {tally}"
        check_cluster(cluster, book)


@pytest.mark.long
@pytest.mark.uninstrumented
@pytest.mark.timeout(600)
def test_paused_leader_serves_stale_reads_without_the_expiry_check(tmp_path: Path, book: Book) -> None:
    """Control test: the same scenario on a build whose leases never expire."""
    packages = unguarded_packages()
    tally = Tally()
    with ProcessCluster(tmp_path, network="proxy", packages=packages, config=SHORT_PROMISE, io_threads=2) as cluster:
        assert not any(process.ready["expiry_checked"] for process in cluster.processes.values())
        for number in range(30):
            stopped_leader_round(cluster, book, number, tally)
            if tally.stale_unaware and tally.stale_racing and tally.redis_stale:
                break
    print(f"{tally} after {number + 1} rounds")
    assert tally.stale_unaware, f"no stale read was found without the expiry check: {tally}"
    assert tally.redis_stale, f"no stale read by a Redis client was found without the expiry check: {tally}"
    book.close()
    assert check(book.operations).verdict is Verdict.VIOLATION
    told = check_by_command(book.path)
    assert told.returncode == 1, told.stdout + told.stderr
    print(told.stdout)
