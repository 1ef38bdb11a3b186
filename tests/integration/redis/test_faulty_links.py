"""Broken, silent and slow links between members. `tests.soak.links` injects the same faults under load."""

from contextlib import ExitStack
from dataclasses import replace

import pytest
from tests.harness.timing import FAILOVER, NO_ELECTIONS
from tests.harness.waiting import wait_until
from tests.harness.wire import Status, Wire, encode

from .cluster import cluster

MIB = 1 << 20
SLOW_BYTES_PER_S = MIB  # see `Direction` before you lower it
OK = Status(b"OK")
SILENCE = "nothing has arrived from member"
DIRECTIONS = ["commands", "answers", "both"]


@pytest.fixture
def members(tmp_path, network):
    with cluster(tmp_path, 3, NO_ELECTIONS, network=network) as made:
        yield made


def pairs_of(direction, leader, follower):
    return [(follower.id, leader.id)] * (direction != "answers") + [(leader.id, follower.id)] * (
        direction != "commands"
    )


def gauge(member, name):
    return member.core.gauges()[name]


def blocked_worker(leader, follower):
    worker = Wire(follower.port)
    worker.send(encode("BRPOP", "jobs", 0))
    wait_until(lambda: gauge(leader, "waiting") == 1)
    return worker


@pytest.mark.parametrize("direction", DIRECTIONS)
def test_no_job_is_popped_for_a_follower_whose_link_stays_down(members, network, direction):
    leader, follower = members.leader(), members.follower()
    with blocked_worker(leader, follower) as worker, Wire(leader.port) as producer:
        network.take_down(*pairs_of(direction, leader, follower))
        assert producer.run("SET barrier 1; RPUSH jobs one; LLEN jobs") == [OK, 1, 1]
        network.bring_up()
        assert worker.reply() == [b"jobs", b"one"]


def test_no_job_is_popped_if_the_link_fails_while_its_send_queue_is_full(tmp_path, network):
    small = {"max_message_bytes": 64 << 10, "max_frame_bytes": MIB, "max_queued_bytes": MIB}
    with cluster(tmp_path, 3, NO_ELECTIONS, network=network, **small) as members:
        leader, follower = members.leader(), members.follower()
        with blocked_worker(leader, follower) as worker, Wire(leader.port) as producer:
            network.cut((leader.id, follower.id))
            for _ in range(48):
                assert producer.call("SET", "page", bytes(MIB // 2)) == OK
            network.take_down((leader.id, follower.id))
            assert producer.run("SET barrier 1; RPUSH jobs one; LLEN jobs") == [OK, 1, 1]
            network.heal()
            network.bring_up()
            assert worker.reply() == [b"jobs", b"one"]


def test_no_job_is_popped_for_a_member_that_was_removed(members):
    leader, follower = members.leader(), members.follower()
    with blocked_worker(leader, follower), Wire(leader.port) as producer:
        leader.engine.remove(follower.id)
        wait_until(lambda: gauge(leader, "waiting") == 0, "the leader closes the connections")
        assert producer.run("RPUSH jobs one; LLEN jobs") == [1, 1]
    follower.close()


@pytest.mark.parametrize("direction", DIRECTIONS)
def test_a_silent_connection_is_replaced(members, network, direction, caplog):
    leader, follower = members.leader(), members.follower()
    with blocked_worker(leader, follower) as leaving, Wire(follower.port) as wire:
        network.silence(*pairs_of(direction, leader, follower))
        leaving.close()
        assert wire.call("INCR", "count") == 1
        assert wire.run("RPUSH jobs one; LLEN jobs; GET count") == [1, 1, b"1"]
    wait_until(lambda: SILENCE in caplog.text)


def test_slow_link_is_not_mistaken_for_a_silent_one(members, network, caplog):
    """The large value delays keepalives and heartbeat round trips by eight seconds."""
    leader, follower = members.leader(), members.follower()
    with blocked_worker(leader, follower) as worker, Wire(leader.port) as wire:
        network.directions[leader.id, follower.id].bytes_per_s = SLOW_BYTES_PER_S
        assert wire.call("SET", "large", bytes(8 * MIB)) == OK
        members.local.converge()
        assert wire.run("RPUSH jobs one; LLEN jobs") == [1, 0]
        assert worker.reply() == [b"jobs", b"one"]
    assert SILENCE not in caplog.text


@pytest.mark.parametrize("direction", ["commands", "answers"])
def test_a_large_value_does_not_depose_the_leader(tmp_path, network, direction):
    """Sending the value takes five election timeouts, and the leader needs its only follower's replies."""
    with cluster(tmp_path, 2, replace(FAILOVER, heartbeat_s=0.05), network=network) as members:

        def is_written_in_one_term():
            """Whether a large write succeeds without an election. A stall can also cause one."""
            leader, follower = members.leader(), members.follower()
            (pair,) = pairs_of(direction, leader, follower)
            term = gauge(leader, "term")
            network.directions[pair].bytes_per_s = SLOW_BYTES_PER_S
            with Wire(follower.port if direction == "commands" else leader.port) as wire:
                reply = wire.call("SET", "large", bytes(5 * MIB // 2))
            network.hurry(leader.id)
            return reply == OK and leader.leads() and gauge(leader, "term") == term

        wait_until(is_written_in_one_term)


def test_leader_steps_down_when_its_send_backlog_keeps_growing(tmp_path, network, caplog):
    """Each message arrives within a second, but all of them would take half a minute."""
    with cluster(tmp_path, 3, replace(FAILOVER, election_timeout_s=1.0), network=network) as members:

        def throttled_leader():
            caplog.clear()
            leader = members.leader()
            with ExitStack() as stack:
                wires = [stack.enter_context(Wire(leader.port).confirmed()) for _ in range(4)]
                for other in members.members.keys() - {leader.id}:
                    network.directions[leader.id, other].bytes_per_s = SLOW_BYTES_PER_S
                for wire in wires:  # a send of more than 8 MiB would wait for the slow links
                    wire.send(encode("SET", "file", bytes(MIB // 8)) * 56)
                wait_until(lambda: f"member {leader.id} is no longer the leader" in caplog.text, "it steps down")
            if f"member {leader.id}: its messages took too long" in caplog.text:
                return leader
            network.hurry(leader.id)  # a stall caused the election, so retry
            return None

        former = wait_until(throttled_leader)
        successor = members.members[members.local.leader_id(among=members.members.keys() - {former.id})]
        with Wire(successor.port) as wire:
            wait_until(lambda: wire.call("SET", "small", 1) == OK)
        network.hurry(former.id)


def test_two_member_group_replicates_large_value_despite_backlog_timeout(tmp_path, network):
    """Only the member that has the value can be elected, so stepping down cannot help."""
    with cluster(tmp_path, 2, replace(FAILOVER, election_timeout_s=1.0), network=network) as members:
        leader, follower = members.leader(), members.follower()
        network.directions[leader.id, follower.id].bytes_per_s = SLOW_BYTES_PER_S
        with Wire(leader.port) as wire:
            wire.send(encode("SET", "large", bytes(12 * MIB)))
            wait_until(lambda: gauge(follower, "term") > 1, "the first attempt ends")
            with Wire(follower.port) as reader:
                wait_until(lambda: reader.call("STRLEN", "large") == 12 * MIB)
