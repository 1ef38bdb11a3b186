"""After a connection reset, a follower retries its clients' commands in order, exactly once, with unchanged meaning.

`tests/simulation/test_retries.py` checks these rules in simulation. These tests check them on real hosts.
"""

import time

import pytest
from tests.harness.waiting import wait_until
from tests.harness.wire import Error, Status, Wire, encode

lazy from .cluster import Member, Members

MIB = 1 << 20


@pytest.fixture(scope="module")
def io_threads() -> int:
    return 2


def gauge(member: Member, name: str) -> int:
    return member.core.gauges()[name]


def has_blocked_clients(member: Member) -> bool:
    with Wire(member.port) as wire:
        return b"blocked_clients:0" not in wire.call("INFO", "clients")


def reset(members: Members, sender: Member, receiver: Member) -> None:
    members.network.drop((sender.id, receiver.id))
    members.network.heal()


def send_and_await_forwarding(follower: Member, wire: Wire, *arguments) -> None:
    forwarded = gauge(follower, "forwarded")
    wire.send(encode(*arguments))
    wait_until(lambda: gauge(follower, "forwarded") > forwarded)


@pytest.mark.parametrize("broken", ["commands", "answers"])
def test_no_job_is_popped_for_a_worker_that_disconnects_after_a_reset(held_apart: Members, broken: str) -> None:
    leader, follower = held_apart.leader(), held_apart.follower()
    with Wire(follower.port) as wire:
        with Wire(follower.port) as worker:
            worker.send(encode("BRPOP", "jobs", 0))
            wait_until(lambda: gauge(leader, "waiting") == 1)
            forwarded = gauge(follower, "forwarded")
            reset(held_apart, *((follower, leader) if broken == "commands" else (leader, follower)))
            wait_until(lambda: gauge(follower, "forwarded") > forwarded)
        wait_until(lambda: not has_blocked_clients(follower))
        assert wire.run("RPUSH jobs one; LLEN jobs") == [1, 1]


def test_lost_commands_are_retried_before_new_ones_are_forwarded(held_apart: Members) -> None:
    leader, follower = held_apart.leader(), held_apart.follower()
    with Wire(follower.port).confirmed() as wire:
        for turn in range(3):
            held_apart.network.cut((follower.id, leader.id))
            send_and_await_forwarding(follower, wire, "SET", "colour", turn)
            reset(held_apart, follower, leader)
            for _ in range(30):  # one of these arrives just as the connection reopens
                time.sleep(0.003)
                wire.send(encode("GET", "colour"))
            assert [wire.reply() for _ in range(31)] == [Status(b"OK")] + [b"%d" % turn] * 30


def test_xreadgroup_accepts_group_and_consumer_names_that_are_keywords(held_apart: Members) -> None:
    leader, follower = held_apart.leader(), held_apart.follower()
    with Wire(follower.port) as wire:
        wire.run("XGROUP CREATE events streams $ MKSTREAM")
        with Wire(follower.port) as worker:
            worker.pipeline("XREADGROUP GROUP streams first BLOCK 0 STREAMS events >")
            wait_until(lambda: gauge(leader, "waiting") == 1)
            assert has_blocked_clients(follower)
        wait_until(lambda: gauge(leader, "waiting") == 0)
        script = "return redis.call('XREADGROUP', 'GROUP', 'streams', 'block', 'STREAMS', KEYS[1], '>')"
        wire.run("XADD events 1-0 n 1")
        assert wire.call("EVAL", script, 1, "events") == [[b"events", [[b"1-0", [b"n", b"1"]]]]]


def test_long_pipeline_is_retried_in_order(held_apart: Members) -> None:
    """The second pipeline reuses the first one's slots, so its commands are requeued in reverse order."""
    leader, follower = held_apart.leader(), held_apart.follower()
    with Wire(follower.port).confirmed() as wire:
        for turn in range(2):
            forwarded = gauge(follower, "forwarded")
            held_apart.network.cut((follower.id, leader.id))
            wire.send(encode("INCR", f"count/{turn}") * 200)
            wait_until(lambda goal=forwarded + 200: gauge(follower, "forwarded") >= goal)
            reset(held_apart, follower, leader)
            assert [wire.reply() for _ in range(200)] == list(range(1, 201))


@pytest.mark.parametrize("id", ["$", "+"])
def test_retried_xread_skips_no_entry(held_apart: Members, id: str) -> None:
    leader, follower = held_apart.leader(), held_apart.follower()
    with Wire(leader.port) as writer, Wire(follower.port) as reader:
        writer.run("XADD events 1-0 n 1; XDEL events 1-0")
        reader.send(encode("XREAD", "COUNT", 1, "BLOCK", 0, "STREAMS", "other", "events", "$", id))
        wait_until(lambda: gauge(leader, "waiting") == 1)
        held_apart.network.cut((leader.id, follower.id))
        writer.run("XADD events 2-0 n 2; XADD events 3-0 n 3")
        reset(held_apart, leader, follower)
        assert reader.reply() == [[b"events", [[b"2-0", [b"n", b"2"]]]]]


def test_retries_do_not_restart_a_blocking_commands_timeout(held_apart: Members) -> None:
    leader, follower = held_apart.leader(), held_apart.follower()
    with Wire(follower.port) as worker:
        began = time.monotonic()
        send_and_await_forwarding(follower, worker, "BLPOP", "jobs", 2.5)

        def has_ended() -> bool:
            forwarded = gauge(follower, "forwarded")
            time.sleep(0.3)
            reset(held_apart, follower, leader)
            wait_until(lambda: gauge(follower, "forwarded") > forwarded or not has_blocked_clients(follower))
            return not has_blocked_clients(follower)

        wait_until(has_ended)
        assert worker.reply() is None
        assert time.monotonic() - began >= 2.5


def test_retry_returns_stored_reply_unless_it_was_too_large_to_store(held_apart: Members) -> None:
    """Only the reply's size matters, not the key's or the command's. The command never runs twice."""
    leader, follower = held_apart.leader(), held_apart.follower()
    with Wire(leader.port) as direct, Wire(follower.port) as wire:
        direct.call("EVAL", "for i = 1, 40000 do redis.call('HSET', KEYS[1], i, 0) end", 1, "wide")
        direct.call("RPUSH", "large", b"x" * (MIB + 1), b"y")
        held_apart.local.converge()
        held_apart.network.cut((leader.id, follower.id))
        wire.send(encode("HINCRBY", "wide", "n", 1) + encode("APPEND", "long", b"x" * 2 * MIB))
        wire.pipeline("LPOP large; SET done 1")
        wait_until(lambda: direct.call("GET", "done"))
        reset(held_apart, leader, follower)
        counted, appended, popped, done = (wire.reply() for _ in range(4))
        assert (counted, appended, done) == (1, 2 * MIB, Status(b"OK"))
        assert isinstance(popped, Error)
        assert popped.startswith(b"UNKNOWN")
        assert direct.run("HGET wide n; STRLEN long; LRANGE large 0 -1") == [b"1", 2 * MIB, [b"y"]]
