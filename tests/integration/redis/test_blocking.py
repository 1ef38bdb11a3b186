"""Blocking commands are served in order on any member, and survive leader changes. Disconnects lose no element."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
lazy from collections.abc import Iterator

import pytest
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Error, Status, Wire, encode

from tenure._host.python.host_core import TRANSFER

from .cluster import client_at
lazy from .cluster import Members

WAITING = [  # the blocking command, the command that unblocks it, the reply
    (("BLPOP", "k", "other", 0), ("RPUSH", "k", 1, 2), [b"k", b"1"]),
    (("BRPOP", "k", 0), ("RPUSH", "k", 1, 2), [b"k", b"2"]),
    (("BLMOVE", "k", "to", "LEFT", "RIGHT", 0), ("RPUSH", "k", 1), b"1"),
    (("BRPOPLPUSH", "k", "to", 0), ("RPUSH", "k", 1), b"1"),
    (("BLMPOP", 0, 2, "other", "k", "LEFT", "COUNT", 5), ("RPUSH", "k", 1, 2), [b"k", [b"1", b"2"]]),
    (("BZPOPMIN", "k", 0), ("ZADD", "k", 2, "b", 1, "a"), [b"k", b"a", b"1"]),
    (("BZPOPMAX", "k", 0), ("ZADD", "k", 2, "b", 1, "a"), [b"k", b"b", b"2"]),
    (("BZMPOP", 0, 1, "k", "MIN"), ("ZADD", "k", 1, "a"), [b"k", [[b"a", b"1"]]]),
    (("XREAD", "BLOCK", 0, "STREAMS", "k", "$"), ("XADD", "k", "5-0", "f", "v"), [[b"k", [[b"5-0", [b"f", b"v"]]]]]),
    (("BLPOP", "k", 0), ("RENAME", "source", "k"), [b"k", b"moved"]),
    (("BLPOP", "k", 0), ("COPY", "source", "k"), [b"k", b"moved"]),
]


@pytest.fixture
def closing() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


def is_waiting(cluster: Members, count: int = 1) -> None:
    """Wait until the leader has this many blocked requests."""
    wait_until(lambda: cluster.leader().core.gauges()["waiting"] == count)


@pytest.mark.parametrize(
    ("command", "event", "reply"), WAITING, ids=lambda one: one[0] if isinstance(one, tuple) else ""
)
def test_blocked_client_is_woken_by_a_write_on_another_member(
    shared: Members, command: tuple[object, ...], event: tuple[object, ...], reply: object
) -> None:
    for waits, acts in ((shared.leader(), shared.follower()), (shared.follower(), shared.leader())):
        with Wire(waits.port) as one, Wire(acts.port) as other:
            other.call("DEL", "k", "to", "source")
            other.call("RPUSH", "source", "moved")
            one.send(encode(*command) + encode("PING"))
            is_waiting(shared)
            assert not isinstance(other.call(*event), Error)
            assert one.reply() == reply
            assert one.reply() == Status(b"PONG")
    is_waiting(shared, 0)


def test_blocked_clients_are_served_in_arrival_order(shared: Members) -> None:
    wires = [Wire(member.port) for member in (shared.leader(), shared.follower()) for _ in range(3)]
    with Wire(shared.leader().port) as pusher:
        pusher.call("DEL", "queue")
        for number, wire in enumerate(wires, 1):
            wire.send(encode("BLPOP", "queue", 0))
            is_waiting(shared, number)
        pusher.call("RPUSH", "queue", *range(len(wires)))
        assert [wire.reply() for wire in wires] == [[b"queue", b"%d" % number] for number in range(len(wires))]
        assert pusher.call("EXISTS", "queue") == 0
    for wire in wires:
        wire.close()


def test_blocking_commands_time_out_and_reject_invalid_timeouts(shared: Members, redis_server: int) -> None:
    for port in (shared.leader().port, shared.follower().port, redis_server):
        with Wire(port) as wire:
            for command, nothing in (
                (("BLPOP", "none", 0.1), None), (("BLMOVE", "none", "x", "LEFT", "LEFT", 0.1), None),
                (("XREAD", "BLOCK", 100, "STREAMS", "none", "0"), None), (("BZPOPMIN", "none", 0.1), None),
            ):  # fmt: skip
                begun = time.monotonic()
                assert wire.call(*command) == nothing
                assert time.monotonic() - begun >= 0.1
            for wrong in (
                ("BLPOP", "k", "x"),
                ("BLPOP", "k", -1),
                ("XREAD", "BLOCK", -1, "STREAMS", "k", 0),
                ("BLPOP", 0),
            ):
                assert isinstance(wire.call(*wrong), Error)


def test_no_element_is_popped_for_a_disconnected_client(shared: Members) -> None:
    for member in (shared.leader(), shared.follower()):
        with Wire(member.port) as stays, Wire(shared.leader().port) as pusher:
            pusher.call("DEL", "queue")
            with Wire(member.port) as goes:
                goes.send(encode("BLPOP", "queue", 0) + encode("PING"))
                is_waiting(shared)
            is_waiting(shared, 0)
            pusher.call("RPUSH", "queue", "kept")
            assert stays.call("BLPOP", "queue", 1) == [b"queue", b"kept"]


def test_leader_cancels_blocking_pop_when_a_followers_client_disconnects(shared: Members) -> None:
    with Wire(shared.leader().port) as pusher:
        pusher.call("DEL", "queue")
        for _ in range(20):
            with Wire(shared.follower().port) as goes:
                goes.send(encode("BLPOP", "queue", 0))
                is_waiting(shared)
            is_waiting(shared, 0)
            assert pusher.run("RPUSH queue kept; DEL queue") == [1, 1]


def test_blocked_clients_survive_leadership_transfer_and_failover(trio: Members, closing: ExitStack) -> None:
    old = trio.leader()
    new, third = (m for m in trio.members.values() if m is not old)
    wires = {member.id: closing.enter_context(Wire(member.port)) for member in (old, new, third)}
    for number, wire in enumerate(wires.values(), 1):
        wire.send(encode("BLPOP", "queue", 0))
        is_waiting(trio, number)
    trio.hand_over(new)
    is_waiting(trio, 3)
    with Wire(third.port) as pusher:
        pusher.call("RPUSH", "queue", 1, 2, 3)
    assert sorted(wire.reply()[1] for wire in wires.values()) == [b"1", b"2", b"3"]  # type: ignore[index]
    # Repeat with a leader crash.
    for member in (old, third):
        wires[member.id].send(encode("BLPOP", "queue", 0))
    is_waiting(trio, 2)
    new.close()
    trio.elect()
    is_waiting(trio, 2)
    with Wire(old.port) as pusher:
        pusher.call("RPUSH", "queue", 4, 5)
    assert sorted(wires[member.id].reply()[1] for member in (old, third)) == [b"4", b"5"]  # type: ignore[index]


def test_every_element_is_delivered_once_during_leadership_transfers(trio: Members) -> None:
    jobs, workers = 600, 6
    ports = [member.port for member in trio.members.values()]
    taken: list[bytes] = []

    def work(number: int) -> None:
        with client_at(ports[number % 3]) as client:
            while (job := client.blpop(["jobs"], 0)) is not None and job[1] != b"end":  # type: ignore[index]
                taken.append(job[1])  # type: ignore[index]

    with ThreadPoolExecutor(workers) as pool, client_at(ports[0]) as client:
        done = [pool.submit(work, number) for number in range(workers)]
        for number in range(jobs):
            client.rpush("jobs", number)
            if number % 150 == 100:
                target = trio.follower()
                trio.leader().core.call(TRANSFER, None, target.id, -1)  # the next writes race with the transfer
        client.rpush("jobs", *["end"] * workers)
        for one in done:
            one.result(HANG_S)
    assert sorted(map(int, taken)) == list(range(jobs))


def test_blocked_client_does_not_keep_other_clients_replies_in_memory(shared: Members) -> None:
    """Replies are stored for retries. A long-blocked command must not prevent later ones from being freed."""
    port = shared.follower().port
    with Wire(port) as idle, Wire(port) as worker, client_at(shared.leader().port) as leader:
        idle.send(encode("BLPOP", "idle", "0"))
        value = b"x" * 2_000
        before = 0
        for turn in range(1_200):
            leader.rpush("busy", value)
            assert worker.call("BRPOP", "busy", "0") == [b"busy", value]
            if turn == 200:
                before = leader.info("memory")["used_memory_dataset"]
        assert leader.info("memory")["used_memory_dataset"] < before + 400_000


GROUP_READ = "XGROUP CREATE k g $ MKSTREAM", "XREADGROUP GROUP g c BLOCK 0 STREAMS k >"


@pytest.mark.parametrize(
    ("before", "blocking", "meanwhile"),
    [
        ("", "BLPOP k 0", "SET k x; DEL k; RPUSH k a"),
        ("", "BRPOP k j 0", "SADD k x; RPUSH j a"),
        ("", "BLMPOP 0 2 k j LEFT", "SET k x; RPUSH j a"),
        ("", "BLMOVE k j LEFT LEFT 0", "HSET k f v; RPUSH i a; RENAME i k"),
        ("", "BRPOPLPUSH k j 0", "SET j x; RPUSH k a"),
        ("", "BZPOPMAX k j 0", "RPUSH k x; ZADD j 1 a"),
        ("", "BZMPOP 0 2 k j MIN", "SET k x; ZADD j 1 a"),
        ("XADD k 1-0 f v", "XREAD BLOCK 0 STREAMS k j $ $", "SET k x; XADD j 1-0 f v"),
        (*GROUP_READ, "FLUSHALL"),
        (*GROUP_READ, "FLUSHDB"),
        (*GROUP_READ, "SWAPDB 0 1"),
        (*GROUP_READ, "SET k x"),
        (*GROUP_READ, "XGROUP DESTROY k g"),
        (*GROUP_READ, "SELECT 1; FLUSHDB; SELECT 0; XADD k 1-0 f v"),
    ],
)
def test_replacing_the_key_of_a_blocked_command_behaves_like_redis(
    shared: Members, redis_server: int, before: str, blocking: str, meanwhile: str
) -> None:
    def outcome(port: int) -> object:
        with Wire(port) as blocked, Wire(port) as other:
            other.run(f"FLUSHALL; {before}")
            wait_until(lambda: "blocked_clients:0" in str(other.call("INFO", "clients")))
            blocked.pipeline(blocking)
            wait_until(lambda: "blocked_clients:1" in str(other.call("INFO", "clients")))
            other.run(meanwhile)
            return blocked.reply()

    assert outcome(shared.follower().port) == outcome(redis_server)
