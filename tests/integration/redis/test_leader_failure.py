"""Replies stay accurate and in order when the leader fails with requests in flight."""

import time
from concurrent.futures import ThreadPoolExecutor
lazy from pathlib import Path

import pytest
from tests.harness.timing import SHORT_PROMISES
from tests.harness.waiting import wait_until
from tests.harness.wire import Error, Status, Wire, encode
lazy from tests.harness.network import Network

from tenure._host.python.completions import CompletionInbox
from tenure._host.python.host_core import DELIVER
from tenure._host.requests import forwarder
from tenure._redis.codec import encode as command
from tenure._store import deduplication

from .cluster import cluster
lazy from .cluster import Member, Members

SESSION = 7
LIMIT_NS = 6_000_000_000  # long enough to stop the leader first, even on a slow machine
DAY_NS = 86_400_000_000_000


@pytest.fixture(scope="module")
def io_threads() -> int:
    """Always use I/O threads. This also covers the main loop."""
    return 2


def take_sides(cluster: Members) -> tuple[Member, Member, Member]:
    """Return the leader and both followers."""
    leader, follower = cluster.leader(), cluster.follower()
    (third,) = (m for m in cluster.members.values() if m not in (leader, follower))
    return leader, follower, third


def test_forwarded_write_that_times_out_without_a_leader_has_unknown_outcome(
    tmp_path: Path, network: Network, io_threads: int
) -> None:
    """S15: the leader dies before its replies arrive, and the requests time out before the next election."""
    limits = {"redis_time_limit_ns": LIMIT_NS, "redis_io_threads": io_threads}
    with cluster(tmp_path, 3, SHORT_PROMISES, network=network, **limits) as made, ThreadPoolExecutor(1) as beside:
        leader, follower, third = take_sides(made)
        inbox, finished = CompletionInbox(), []
        with Wire(follower.port) as wire:
            assert wire.call("SET", "a", 1) == Status(b"OK")
            network.cut((leader.id, follower.id))
            wire.send(encode("INCR", "by-client"))
            numbered = [deduplication.encode(SESSION, n, 1, command((b"INCR", b"by-caller"))) for n in (1, 2)]
            waits = beside.submit(follower.core.call, DELIVER, numbered[0], 1, time.monotonic_ns() + LIMIT_NS)
            handle = follower.core.post(DELIVER, numbered[1], 1, inbox, 1)
            wait_until(lambda: third.machine.get(b"by-client") == b"1" and third.machine.get(b"by-caller") == b"2")
            third.close()
            leader.close()
            follower.miss_leader()
            told = wire.reply()
            assert isinstance(told, Error)
            assert told.startswith(b"UNKNOWN")
            assert waits.result() is None  # a result here would report the write as not executed
            inbox.drain(finished)
            assert not finished
            assert not handle.give_up()
        made.start(third.id)
        with Wire(made.elect().port) as wire:
            assert [wire.call("GET", "by-client"), wire.call("GET", "by-caller")] == [b"1", b"2"]


def test_write_is_not_retried_after_its_deduplication_record_may_have_expired(held_apart: Members) -> None:
    """S11: a machine is suspended with a write in flight, and wakes up a day later."""
    network = held_apart.network
    assert network is not None
    leader, follower, third = take_sides(held_apart)
    with Wire(follower.port) as wire:
        assert wire.call("SET", "a", 1) == Status(b"OK")
        network.cut((leader.id, follower.id))
        wire.send(encode("INCR", "n"))
        wait_until(lambda: third.machine.get(b"n") == b"1")
        forwarder._suspend(DAY_NS)
        try:
            follower.miss_leader()
            leader.close()
            held_apart.elect()
            told = wire.reply()
        finally:
            forwarder._suspend(0)
        assert isinstance(told, Error)
        assert told.startswith(b"UNKNOWN")
        assert wire.call("GET", "n") == b"1"


def test_client_unblock_returns_nil_after_failover(held_apart: Members) -> None:
    """The new leader has found that the old one popped nothing, so the outcome is no longer unknown."""
    network = held_apart.network
    assert network is not None
    leader, follower, _ = take_sides(held_apart)
    with Wire(follower.port) as waits, Wire(follower.port) as wire:
        assert waits.call("HELLO", 3)
        id = waits.call("CLIENT", "ID")
        waits.send(encode("BLPOP", "q", 0))
        wait_until(lambda: leader.core.gauges()["waiting"] == 1)
        network.cut((leader.id, follower.id))
        leader.close()
        held_apart.elect()
        wait_until(lambda: held_apart.leader().core.gauges()["waiting"] == 1)
        assert wire.call("CLIENT", "UNBLOCK", id) == 1
        assert waits.reply() is None


def test_retried_read_does_not_see_later_writes_of_its_pipeline(held_apart: Members) -> None:
    """S16: the writes take effect but the replies are lost, so the pipeline is retried on the new leader."""
    network = held_apart.network
    assert network is not None
    leader, follower, third = take_sides(held_apart)
    with Wire(follower.port) as wire, Wire(follower.port) as other:
        assert wire.call("SET", "a", 1) == Status(b"OK")
        network.cut((leader.id, follower.id))
        wire.send(encode("RPUSH", "q", "job") + encode("LRANGE", "q", 0, -1) + encode("DEL", "q") + encode("INCR", "n"))
        wait_until(lambda: third.machine.get(b"n") == b"1")
        other.send(encode("SETNX", "n", 5))  # ordering applies only within a connection
        leader.close()
        held_apart.elect()
        pushed, seen, *rest = (wire.reply() for _ in range(4))
        assert (pushed, rest) == (1, [1, 1])
        assert isinstance(seen, Error)
        assert seen.startswith(b"UNKNOWN")
        assert other.reply() == 0
        assert wire.call("LRANGE", "q", 0, -1) == []


def test_read_on_deposed_leader_succeeds_if_the_following_write_commits(held_apart: Members) -> None:
    """The next leader commits both writes, so the read between them saw a real state."""
    network = held_apart.network
    assert network is not None
    leader, follower, third = take_sides(held_apart)
    others = (follower, third)
    with Wire(leader.port) as wire:
        assert wire.call("SET", "a", 1) == Status(b"OK")
        last = leader.core.gauges()["last_index"]
        network.cut(*((m.id, leader.id) for m in others))
        wire.send(encode("RPUSH", "q", "job"))
        wait_until(lambda: all(m.core.gauges()["last_index"] > last for m in others))
        commands = leader.counts()["commands"]
        wire.send(encode("LRANGE", "q", 0, -1))
        wait_until(lambda: leader.counts()["commands"] > commands)
        wire.send(encode("DEL", "q"))
        wait_until(lambda: all(m.core.gauges()["last_index"] > last + 1 for m in others))
        network.cut(*((leader.id, m.id) for m in others))
        held_apart.elect(leader)
        network.heal()
        assert [wire.reply() for _ in range(3)] == [1, [b"job"], 1]


def test_read_between_pending_writes_fails_when_the_leader_shuts_down(tmp_path: Path, network: Network) -> None:
    """The leader reports the read as not executed, but a retry could see the write that follows it."""
    with cluster(tmp_path, 4, SHORT_PROMISES, network=network) as made:
        leader, follower = made.leader(), made.follower()
        others = [m for m in made.members.values() if m not in (leader, follower)]
        with Wire(follower.port) as wire:
            assert wire.call("SET", "a", 1) == Status(b"OK")
            last = leader.core.gauges()["last_index"]
            network.cut(*((m.id, leader.id) for m in others))  # leaves the leader without a quorum
            wire.send(encode("RPUSH", "q", "job"))
            wait_until(lambda: all(m.core.gauges()["last_index"] > last for m in others))
            sent = follower.core.gauges()["forwarded"]
            wire.send(encode("LRANGE", "q", 0, -1))
            wait_until(lambda: follower.core.gauges()["forwarded"] > sent)
            wire.send(encode("DEL", "q"))
            wait_until(lambda: all(m.core.gauges()["last_index"] > last + 1 for m in others))
            leader.close()
            made.elect()
            pushed, seen, deleted = (wire.reply() for _ in range(3))
            assert (pushed, deleted) == (1, 1)
            assert isinstance(seen, Error)
            assert seen.startswith((b"TRYAGAIN", b"UNKNOWN"))


def test_forwarded_write_is_applied_once_if_the_forwarder_becomes_leader(held_apart: Members) -> None:
    """The retry must be deduplicated, although a leader's local writes normally have no sequence numbers."""
    network = held_apart.network
    assert network is not None
    leader, follower, third = take_sides(held_apart)
    with Wire(follower.port) as wire:
        assert wire.call("SET", "a", 1) == Status(b"OK")
        network.cut((leader.id, third.id))  # so that `third` cannot win the election
        network.slow(leader.id, delay_s=0.1, bytes_per_s=1 << 20)
        last = follower.core.gauges()["last_index"]
        wire.send(encode("INCR", "n"))
        wait_until(lambda: follower.core.gauges()["last_index"] > last)
        network.cut((leader.id, follower.id))  # the reply is still two link delays away
        wait_until(lambda: leader.machine.get(b"n") == b"1")
        leader.close()
        network.hurry(leader.id)
        assert held_apart.elect() is follower
        assert wire.reply() == 1
        assert wire.call("GET", "n") == b"1"


def test_write_forwarded_by_a_deposed_leader_is_applied_once(held_apart: Members) -> None:
    """The first leader runs the write without a sequence number but cannot commit. The second commits it and dies."""
    network = held_apart.network
    assert network is not None
    first = held_apart.leader()
    with Wire(first.port) as wire:
        assert wire.call("SET", "a", 1) == Status(b"OK")
        last = first.core.gauges()["last_index"]
        network.cut(*held_apart.links_of(first))
        wire.send(encode("INCR", "n"))
        wait_until(lambda: first.core.gauges()["last_index"] > last)
        second = held_apart.elect(first)
        (third,) = (m for m in held_apart.members.values() if m not in (first, second))
        network.slow(first.id, delay_s=0.1, bytes_per_s=1 << 20)
        network.heal()
        wait_until(lambda: second.machine.get(b"n") == b"1")
        network.cut((second.id, first.id))
        wait_until(lambda: third.machine.get(b"n") == b"1")
        second.close()
        network.hurry(first.id)
        held_apart.elect()
        assert wire.reply() == 1
        assert wire.call("GET", "n") == b"1"


def test_blocking_command_runs_after_earlier_pipelined_commands(trio: Members) -> None:
    with Wire(trio.follower().port) as wire:
        wire.send(encode("RPUSH", "q", "a", "b") + encode("LRANGE", "q", 0, -1) + encode("BLPOP", "q", 0))
        assert [wire.reply() for _ in range(3)] == [2, [b"a", b"b"], [b"q", b"a"]]
