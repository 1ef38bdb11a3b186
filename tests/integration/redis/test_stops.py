"""A stopping member closes its clients' connections. An error reply would end the workers of a job queue."""

from __future__ import annotations

import contextlib
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.timing import NO_ELECTIONS
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Error, Status, Wire, encode

from tenure._api.codec import locks

from .cluster import cluster

OK, QUEUED = Status(b"OK"), Status(b"QUEUED")


def is_listening(member):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", member.port)) == 0


def begin(member, wire, commands):
    """Send commands, and wait until the member has taken them."""
    expected = member.counts()["commands"] + commands.count(";") + 1
    wire.pipeline(commands)
    wait_until(lambda: member.counts()["commands"] >= expected)


def rest_of(wire):
    """The replies until the member closes the connection. Of an error, only its first word."""
    replies = []
    with contextlib.suppress(EOFError):
        while True:
            reply = wire.reply()
            replies.append(reply.split()[0] if isinstance(reply, Error) else reply)
    return replies


@pytest.fixture
def connect():
    with contextlib.ExitStack() as stack:
        yield lambda member: stack.enter_context(Wire(member.port)).confirmed()


@pytest.fixture
def members(tmp_path, network, io_threads):
    """A stop lasts until the commands under way are answered."""
    with cluster(
        tmp_path, 3, NO_ELECTIONS, network=network, redis_io_threads=io_threads, shutdown_timeout_s=HANG_S
    ) as made:
        yield made


@contextlib.contextmanager
def stopping(members, member, wire):
    """Keep the member stopping during the block, by a write of `wire` whose answer is held up."""
    members.network.cut((members.leader().id, member.id))
    wire.pipeline("INCR under-way")
    with Wire(members.leader().port) as operator:  # a stop does not wait for a write that an I/O thread still has
        wait_until(lambda: operator.call("EXISTS", "under-way") == 1)
    with ThreadPoolExecutor(1) as pool:
        stop = pool.submit(member.close, at_once=False)
        try:
            wait_until(lambda: not is_listening(member), "the stop has begun")
            yield
        finally:
            members.network.heal()
        stop.result()


def test_a_stopping_member_begins_no_data_command(members, connect):
    leader, follower = members.leader(), members.follower()
    operator = connect(leader)
    operator.call("RPUSH", "jobs", "one")
    commands = ["GET k", "SET k 1", "BRPOP jobs 0", "PUBLISH news x", "WATCH k", "EVAL 'return 1' 0"]
    wires = {command: connect(follower) for command in commands}
    writer, transaction = connect(follower), connect(follower)
    assert transaction.run("MULTI; SET k 1") == [OK, QUEUED]
    with stopping(members, follower, writer):
        for command, wire in wires.items():
            wire.pipeline(f"PING; {command}; PING")
            assert rest_of(wire) == [Status(b"PONG")], command
        transaction.pipeline("EXEC")
        assert rest_of(transaction) == []
        begin(follower, writer, "SET k 1")
    assert rest_of(writer) == [1], "the earlier command still gets its reply"
    assert operator.run("EXISTS k; LLEN jobs") == [0, 1]


@pytest.mark.parametrize("role", ["follower", "leader"])
def test_a_stop_does_not_wait_for_blocked_workers(tmp_path, io_threads, connect, role):
    """A job that a worker popped during the stop would be lost, since the worker could not record it."""
    with cluster(tmp_path, 3, redis_io_threads=io_threads, shutdown_timeout_s=2 * HANG_S) as made:
        member = getattr(made, role)()
        other = next(one for one in made.members.values() if one is not member)
        worker = connect(member)
        begin(member, worker, "BRPOP jobs 0")
        with ThreadPoolExecutor(1) as pool:
            stop = pool.submit(member.close, at_once=False)
            assert rest_of(worker) == []
            stop.result()
        assert connect(other).run("RPUSH jobs one; LLEN jobs") == [1, 1]


def test_a_stopping_member_still_runs_the_commands_of_connect(members, connect):
    leader, follower = members.leader(), members.follower()
    operator, writer, own = connect(leader), connect(follower), connect(follower)
    with stopping(members, follower, writer):
        own.send(encode("TENURE.TAKE", locks.encode(locks.TAKE, b"job", 5, round(100 * HANG_S) * 1000)))
        wait_until(lambda: operator.call("TENURE.LOCKS"), "the lock is taken")
    assert locks.decode(own.reply())


@pytest.mark.parametrize("at_once", [False, True], ids=["graceful", "forced"])
def test_at_the_end_only_writes_under_way_and_own_commands_get_an_error(
    tmp_path, network, io_threads, connect, at_once
):
    expected = {
        "BRPOP jobs 0": [],
        "XREAD BLOCK 0 STREAMS events $": [],
        "GET k": [],
        "SET k 1": [b"UNKNOWN"],
        "TENURE.LOCKS": [b"CLUSTERDOWN"],
        "GET k; TENURE.LOCKS": [],  # the client would take the second reply for the first
    }
    with cluster(
        tmp_path, 3, NO_ELECTIONS, network=network, redis_io_threads=io_threads, shutdown_timeout_s=0.2
    ) as made:
        follower = made.follower()
        wires = {commands: connect(follower) for commands in expected}
        network.cut((made.leader().id, follower.id))
        for commands, wire in wires.items():
            begin(follower, wire, commands)
        with Wire(made.leader().port) as operator:
            wait_until(lambda: operator.call("EXISTS", "k"))
        follower.close(at_once)
        assert {commands: rest_of(wire) for commands, wire in wires.items()} == expected
        network.heal()


def test_a_worker_that_waits_at_a_lone_member_gets_no_error(one, connect):
    worker = connect(one)
    begin(one, worker, "BRPOP jobs 0")
    one.close(at_once=False)
    assert rest_of(worker) == []
