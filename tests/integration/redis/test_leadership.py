"""What clients are told while leadership moves and links are slow: their own outcome, and no key that comes back."""

from __future__ import annotations

import socket
import time
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

import pytest
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Status, Wire, encode

from tenure._host.python.host_core import CHANGE, HostCore
from tenure.engine._runtime.outcome import OK

from .cluster import cluster

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.harness.network import Network

    from .cluster import Member, Members

ADD_LEARNER = 3  # of `_raft/types.pxd`


def send_one_by_one(leader: Member, wire: Wire, committed: int, count: int) -> None:
    """Commands that arrive together share one log entry. These get one each."""
    for number in range(1, count + 1):
        wire.send(encode("INCR", "lost"))
        wait_until(lambda last=committed + number: leader.core.gauges()["last_index"] >= last)


def test_a_leader_that_comes_back_answers_what_it_is_asked_now(held_apart: Members) -> None:
    """Clients of its former term still wait at the same indexes of the log."""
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
        for i in range(50):  # past the indexes where the others wait
            assert wire.call("INCR", "n") == i + 1
        wire.send(encode("INCR", "n") * 50)
        assert [wire.reply() for _ in range(50)] == list(range(51, 101))
        # They never took effect there, so they were handed to the next leader, once, in their order.
        assert [waiting.reply() for _ in range(20)] == list(range(1, 21))
        assert wire.call("GET", "lost") == b"20"


@pytest.fixture
def silent_address() -> Iterator[str]:
    """An address that refuses connections."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{bound.getsockname()[1]}"


def test_a_change_of_the_group_is_told_its_own_outcome_by_a_leader_that_came_back(
    held_apart: Members, silent_address: str
) -> None:
    """Clients of its former term still wait at the index of the change and behind it; it is made all the same."""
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
            for i in range(50):  # past the indexes where the others wait
                assert wire.call("INCR", "n") == i + 1
            outcome = made.result()
        assert outcome is not None
        assert outcome[0] == OK
        assert [waiting.reply() for _ in range(20)] == list(range(1, 21))


def test_a_queue_that_is_full_for_a_moment_leaves_what_was_sent_its_outcome(
    tmp_path: Path, network: Network, io_threads: int
) -> None:
    """What does not fit waits until there is room."""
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


def test_a_key_given_a_ttl_after_leadership_moved_does_not_expire_at_once(trio: Members) -> None:
    """A new leader's time is neither behind its predecessor's nor ahead of the clocks."""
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


def test_a_read_reports_a_key_as_expired_only_if_no_pending_command_can_find_it(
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
        # A key in doubt has the ceiling raised, beyond the end of the other.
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
        # The key is found and then it has a new value, or it was not there.
        assert (before, seen) in ((b"old", b"new"), (None, None), (None, b"new"))
