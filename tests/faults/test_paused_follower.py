"""A follower with a read grant is paused, a write is acknowledged, and then reads are queued on its sockets.

When it resumes, the leader's messages are still blocked. It still has the grant and has applied everything that it
received, so only the expiry check prevents a stale read.

The control test uses a build without that check (see `unguarded.py`) and must find stale reads.
"""

import contextlib
import time
from collections import Counter
from dataclasses import replace

import pytest
from tests.faults.checks import check_cluster
from tests.faults.raw_redis import redis_client, redis_reads, replies, request
from tests.faults.unguarded import unguarded_packages
from tests.harness.process_cluster import ProcessCluster
from tests.harness.speed import took_less
from tests.harness.timing import STABLE
from tests.harness.waiting import wait_until

SETTINGS = {"config": replace(STABLE, reads="everywhere", promise_s=1.0), "io_threads": 2, "network": "proxy"}
READERS = 4
PAUSE_S = 0.4  # maximum time that a paused follower may delay a write


def stopped_holder_round(cluster, book, number):
    """Return the read results by client type, and the write's latency."""
    leader, key = cluster.leader_id(), f"round-{number}"
    holder = cluster.others(leader)[number % 2]
    with contextlib.ExitStack() as stack:
        writer, *readers = (stack.enter_context(cluster.connect(id)) for id in (leader, *[holder] * READERS))
        client = stack.enter_context(redis_client(cluster, holder))
        assert book.run(writer, "writer", "set", key, "before")["status"] == "ok"
        assert redis_reads(client, key, 1) == [b"before"]
        for at, reader in enumerate(readers):
            wait_until(
                lambda at=at, one=reader: book.run(one, f"reader-{at}", "get", key).get("how") == "lease",
                "a read under a grant",
            )

        cluster.network.cut((leader, holder))
        cluster.freeze(holder)
        begun = time.monotonic()
        assert book.run(writer, "writer", "set", key, "after")["status"] == "ok"
        took_s, call_ns = time.monotonic() - begun, time.monotonic_ns()
        for reader in readers:
            reader.send(op="get", key=key, mode="lease_only")
        client.sendall(request(key))
        cluster.resume(holder)
        said = Counter()
        for at, reader in enumerate(readers):
            book.note(f"reader-{at}", "get", key, None, call_ns, answer := reader.receive())
            said["python", answer.get("out", "refused")] += 1
        cluster.network.heal()
        said["redis", replies(client, 1)[0].decode()] += 1
    return said, took_s


@pytest.mark.speed
def test_paused_follower_with_read_grant_serves_no_stale_read(tmp_path, book, long):
    rounds, said = 6 if long else 2, Counter()
    with ProcessCluster(tmp_path, **SETTINGS) as cluster:
        for number in range(rounds):
            more, took_s = stopped_holder_round(cluster, book, number)
            said += more
            print(f"the write took {took_s:.3f} s")
            took_less(took_s, PAUSE_S)
        assert said == {("python", "refused"): rounds * READERS, ("redis", "after"): rounds}
        check_cluster(cluster, book)


@pytest.mark.long
@pytest.mark.uninstrumented
@pytest.mark.timeout(600)
def test_paused_follower_serves_stale_reads_without_the_expiry_check(tmp_path, book):
    said = Counter()
    with ProcessCluster(tmp_path, packages=unguarded_packages(), **SETTINGS) as cluster:
        for number in range(30):
            said += stopped_holder_round(cluster, book, number)[0]
            if said["python", "before"] and said["redis", "before"]:
                break
    assert said["python", "before"], said
    assert said["redis", "before"], said
