"""During leader changes and on slow links, clients get the right replies and expired keys stay expired."""

import socket
import time
from concurrent.futures import ThreadPoolExecutor
lazy from collections.abc import Iterator
lazy from pathlib import Path

import pytest
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Status, Wire, encode
lazy from tests.harness.network import Network

from tenure._host.python.host_core import CHANGE, HostCore
from tenure.engine._runtime.outcome import OK

from .cluster import cluster
lazy from .cluster import Member, Members

ADD_LEARNER = 3  # from `_raft/types.pxd`


def send_one_by_one(leader: Member, wire: Wire, committed: int, count: int) -> None:
    """Send commands so that each gets its own log entry instead of being batched."""
    for number in range(1, count + 1):
        wire.send(encode("INCR", "lost"))
        wait_until(lambda last=committed + number: leader.core.gauges()["last_index"] >= last)


def test_reelected_leader_does_not_mix_up_replies_from_different_terms(held_apart: Members) -> None:
    """Requests from its earlier term are still waiting on the same log indexes."""
    network = held_apart.network
    assert network is not None
    old = held_apart.leader()
    with Wire(old.port) as waiting, Wire(old.port) as wire:
        assert wire.call("SET", "a", 1) == Status(b"OK")
        committed = old.core.gauges()["commit_index"]
        network.cut(*held_apart.links_of(old))
        send_one_by_one(old, waiting, committed, 20)
        new = held_apart.elect(old)
        with Wire(new.port) as there:
            assert there.call("SET", "b", 1) == Status(b"OK")
        network.heal()
        wait_until(lambda: old.core.gauges()["applied_index"] == new.core.gauges()["applied_index"])
        held_apart.hand_over(old)
        for i in range(50):  # go past the old requests' indexes
            assert wire.call("INCR", "n") == i + 1
        wire.send(encode("INCR", "n") * 50)
        assert [wire.reply() for _ in range(50)] == list(range(51, 101))
        # The old requests were never committed, so they were retried on the next leader, once and in order.
        assert [waiting.reply() for _ in range(20)] == list(range(1, 21))
        assert wire.call("GET", "lost") == b"20"


@pytest.fixture
def silent_address() -> Iterator[str]:
    """An address that refuses connections."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{bound.getsockname()[1]}"


def test_membership_change_on_reelected_leader_returns_its_own_result(held_apart: Members, silent_address: str) -> None:
    """Requests from its earlier term are still waiting at and after the change's log index."""
    network = held_apart.network
    assert network is not None
    old = held_apart.leader()
    with Wire(old.port) as waiting, Wire(old.port) as wire:
        assert wire.call("SET", "a", 1) == Status(b"OK")
        committed = old.core.gauges()["commit_index"]
        network.cut(*held_apart.links_of(old))
        send_one_by_one(old, waiting, committed, 20)
        new = held_apart.elect(old)
        network.heal()
        wait_until(lambda: old.core.gauges()["applied_index"] == new.core.gauges()["applied_index"])
        held_apart.hand_over(old)
        change = HostCore.encode_change([(ADD_LEARNER, 9, silent_address.encode())], 0, True)
        found = old.core.members(-1)
        assert found is not None
        limit_ns = time.monotonic_ns() + round(HANG_S * 1e9)
        with ThreadPoolExecutor(1) as beside:
            made = beside.submit(old.core.call, CHANGE, change, found["index"] << 1 | 1, limit_ns)
            wait_until(lambda: 9 in (old.core.members(-1) or {})["learners"])
            for i in range(50):  # go past the old requests' indexes
                assert wire.call("INCR", "n") == i + 1
            outcome = made.result()
        assert outcome is not None
        assert outcome[0] == OK
        assert [waiting.reply() for _ in range(20)] == list(range(1, 21))


def test_forwarded_writes_succeed_after_the_send_queue_fills_temporarily(
    tmp_path: Path, network: Network, io_threads: int
) -> None:
    limits = {"max_queued_bytes": 1 << 20, "max_frame_bytes": 1 << 20, "max_message_bytes": 1 << 19}
    with cluster(tmp_path, 3, network=network, redis_io_threads=io_threads, **limits) as made:
        leader, follower = made.leader(), made.follower()
        with Wire(follower.port) as wire:
            assert wire.call("SET", "a", "1") == Status(b"OK")
            link = (follower.id, leader.id)
            network.cut(link)
            wire.send(b"".join(encode("SET", f"k{i}", b"x" * 60_000) for i in range(100)))
            wait_until(lambda: follower.core.gauges()["forwarded"] > 5)
            follower.commands_at_rest()
            network.heal(link)
            assert [wire.reply() for _ in range(100)] == [Status(b"OK")] * 100


def test_ttl_set_after_leader_change_does_not_expire_early(trio: Members) -> None:
    """A new leader's time must not be behind the old leader's or ahead of real time."""
    for _ in range(3):
        old = trio.leader()
        new, third = (m for m in trio.members.values() if m is not old)
        with Wire(old.port) as wire, Wire(new.port) as there, Wire(third.port) as elsewhere:
            assert wire.call("SET", "short", "", "PX", 1) == Status(b"OK")
            wait_until(lambda wire=wire: wire.call("GET", "short") is None)
            trio.hand_over(new)
            wait_until(lambda new=new, third=third: third.core.gauges()["leader"] == new.id)
            for name, client in (("leader", there), ("follower", elsewhere)):
                began = time.monotonic()
                assert client.call("SET", name, "v", "PX", 400) == Status(b"OK")
                assert there.call("GET", name) == b"v" or time.monotonic() - began > 0.39


def test_key_is_not_reported_expired_while_a_pending_command_can_see_it(
    tmp_path: Path, network: Network, io_threads: int
) -> None:
    with (
        cluster(tmp_path, 3, network=network, redis_io_threads=io_threads) as made,  # the lease outlasts the cut
        Wire(made.leader().port) as writer,
        Wire(made.leader().port) as reader,
    ):
        leader = made.leader()
        assert writer.call("SET", "k", "old", "PX", 300) == Status(b"OK")
        until = time.monotonic() + 0.3
        # Reading a just-expired key raises the committed time bound beyond the expiry of `k`.
        assert writer.call("SET", "short", "", "PX", 1) == Status(b"OK")
        wait_until(lambda: reader.call("GET", "short") is None)
        network.cut(*made.links_of(leader))
        writer.send(encode("GETSET", "k", "new"))
        time.sleep(max(0.0, until - time.monotonic()) + 0.02)
        commands = leader.counts()["commands"]
        reader.send(encode("GET", "k"))
        wait_until(lambda: leader.counts()["commands"] > commands)
        network.heal()
        before, seen = writer.reply(), reader.reply()
        # If GETSET found the old value, GET must not report the key as expired.
        assert (before, seen) in ((b"old", b"new"), (None, None), (None, b"new"))
