"""During shutdown, a member closes connections instead of sending errors, which would crash job queue workers."""

import contextlib
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.timing import NO_ELECTIONS
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Error, Status, Wire, encode

from tenure._api.codec import locks

from .cluster import ENDLESS_S, cluster

OK, QUEUED = Status(b"OK"), Status(b"QUEUED")
WINDOW = 4  # maximum in-flight commands per client in the pipeline tests


def is_listening(member):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", member.port)) == 0


def begin(member, wire, commands):
    """Send commands, and wait until the member has started them."""
    expected = member.counts()["commands"] + commands.count(";") + 1
    wire.pipeline(commands)
    wait_until(lambda: member.counts()["commands"] >= expected)


def rest_of(wire):
    """Read replies until the connection closes. Errors are reduced to their code."""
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
    """A cluster whose members wait for in-flight commands at shutdown."""
    with cluster(
        tmp_path, 3, NO_ELECTIONS, network=network, redis_io_threads=io_threads, shutdown_timeout_s=HANG_S
    ) as made:
        yield made


@contextlib.contextmanager
def stopping(members, member, wire):
    """Keep the member in shutdown during the block, by delaying the reply to a write on `wire`."""
    members.network.cut((members.leader().id, member.id))
    wire.pipeline("INCR under-way")
    with Wire(members.leader().port) as operator:  # shutdown ignores writes that are still on an I/O thread
        wait_until(lambda: operator.call("EXISTS", "under-way") == 1)
    with ThreadPoolExecutor(1) as pool:
        stop = pool.submit(member.close, at_once=False)
        try:
            wait_until(lambda: not is_listening(member), "the stop has begun")
            yield
        finally:
            members.network.heal()
        stop.result()


def test_stopping_member_starts_no_new_data_command(members, connect):
    leader, follower = members.leader(), members.follower()
    operator = connect(leader)
    operator.call("RPUSH", "jobs", "one")
    commands = ["GET k", "SET k 1", "BRPOP jobs 0", "PUBLISH news x", "WATCH k", "EVAL 'return 1' 0", "MULTI"]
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


@pytest.fixture
def with_grace(tmp_path, network, io_threads):
    """A function that starts a cluster with the given shutdown grace period for pipelines."""
    options = {"redis_io_threads": io_threads, "redis_max_pending": WINDOW, "shutdown_timeout_s": 2 * HANG_S}
    with contextlib.ExitStack() as stack:
        yield lambda grace_s: stack.enter_context(
            cluster(tmp_path, 3, NO_ELECTIONS, network=network, redis_stop_grace_ns=round(grace_s * 1e9), **options)
        )


@contextlib.contextmanager
def stopping_during(members, pipelines):
    """Stop the follower while each pipeline is partly in flight. The block must heal the network."""
    follower = members.follower()
    members.network.cut((members.leader().id, follower.id))
    expected = follower.counts()["commands"] + WINDOW * len(pipelines)
    for wire, commands in pipelines.items():
        wire.pipeline(commands)
    wait_until(lambda: follower.counts()["commands"] == expected)
    with ThreadPoolExecutor(1) as pool:
        stop = pool.submit(follower.close, at_once=False)
        wait_until(lambda: not is_listening(follower), "the stop has begun")
        yield
        stop.result()


@pytest.mark.parametrize("step", ["INCR n", "INCR n; ECHO a; EXISTS n"], ids=["writes", "mixed"])
def test_pipeline_started_before_shutdown_is_completed(with_grace, connect, step):
    members = with_grace(ENDLESS_S)
    wire, operator = connect(members.follower()), connect(members.leader())
    with stopping_during(members, {wire: "INCR n;" * WINDOW}):
        wire.pipeline(f"{step};" * 50)  # a client may send a pipeline in several parts
        members.network.heal()
        assert len(rest_of(wire)) == WINDOW + 50 * len(step.split(";"))
    assert operator.call("GET", "n") == b"%d" % (WINDOW + 50)


def test_shutdown_waits_for_a_long_pipeline_sent_in_parts(with_grace, connect):
    members = with_grace(ENDLESS_S)
    wire, operator = connect(members.follower()), connect(members.leader())
    part = f"SET k {'v' * 6000}; INCR n"
    wire.pipeline(part)
    assert wire.until(1) == [OK]
    with stopping_during(members, {}):
        members.network.heal()
        wire.pipeline(part)
        wait_until(lambda: operator.call("GET", "n") == b"2")
        wire.pipeline(f"{part}; QUIT")
        assert rest_of(wire) == [OK, 2, OK, 3, OK]


def test_new_pipeline_is_not_started_during_shutdown(with_grace, connect):
    members = with_grace(ENDLESS_S)
    wire, slow = connect(members.follower()), connect(members.follower())
    with stopping_during(members, {wire: "INCR n;" * 10, slow: "INCR m;" * WINDOW + "MULTI; INCR k"}):
        members.network.heal()
        assert wire.until(10) == [*range(1, 10)]
        wire.pipeline("INCR n; INCR n")
        assert rest_of(wire) == []
        slow.pipeline("EXEC")
        assert rest_of(slow)[WINDOW:] == [OK, QUEUED, [1]]


def test_pipeline_stops_at_a_blocking_command_during_shutdown(with_grace, connect):
    members = with_grace(ENDLESS_S)
    worker, transaction, operator = connect(members.follower()), connect(members.follower()), connect(members.leader())
    operator.run("RPUSH jobs one; RPUSH other two")
    start = "SET k 1;" * 2 * WINDOW
    pipelines = {worker: start + "BRPOP jobs 0; SET k 2", transaction: start + "MULTI; BRPOP other 0; EXEC"}
    with stopping_during(members, pipelines):
        members.network.heal()
        assert rest_of(worker) == [OK] * 2 * WINDOW
        assert rest_of(transaction)[2 * WINDOW :] == [OK, QUEUED, [[b"other", b"two"]]], "it does not block there"
    assert operator.run("LLEN jobs; GET k") == [1, b"1"]


def test_only_a_fully_received_transaction_completes_after_the_grace_period(with_grace, connect):
    members = with_grace(0)
    plain, whole, partial = (connect(members.follower()) for _ in range(3))
    operator = connect(members.leader())
    queued = f"SET k {'v' * 100};" * 200  # too much for one socket read or one loop iteration
    pipelines = {
        plain: "INCR n;" * 2 * WINDOW,
        whole: f"INCR a; MULTI; {queued} EXEC; MULTI; SET late 1; EXEC",
        partial: "INCR b; MULTI;" + "SET late 1;" * WINDOW,
    }
    with stopping_during(members, pipelines):
        members.network.heal()
        assert rest_of(plain) == [*range(1, WINDOW + 1)]
        assert rest_of(whole) == [1, OK, *[QUEUED] * 200, [OK] * 200]
        assert rest_of(partial) == [1, OK, *[QUEUED] * WINDOW]
    assert operator.run("GET n; EXISTS late") == [b"%d" % WINDOW, 0]


def test_shutdown_abandons_an_incomplete_pipeline(with_grace, connect):
    members = with_grace(0.2)
    wire = connect(members.follower())
    with stopping_during(members, {wire: "SET k 1;" * WINDOW}):
        wire.send(encode("SET", "k", 2)[:-3])
        members.network.heal()
        assert rest_of(wire) == [OK] * WINDOW


@pytest.mark.parametrize("role", ["follower", "leader"])
def test_shutdown_does_not_wait_for_blocked_workers(tmp_path, io_threads, connect, role):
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


def test_stopping_member_still_serves_tenure_connect_clients(members, connect):
    leader, follower = members.leader(), members.follower()
    operator, writer, own = connect(leader), connect(follower), connect(follower)
    with stopping(members, follower, writer):
        own.send(encode("TENURE.TAKE", locks.encode(locks.ACQUIRE, b"job", 5, round(100 * HANG_S) * 1000)))
        wait_until(lambda: operator.call("TENURE.LOCKS"), "the lock is taken")
    assert locks.decode(own.reply())


@pytest.mark.parametrize("at_once", [False, True], ids=["graceful", "forced"])
def test_shutdown_sends_errors_only_for_pending_writes_and_tenure_commands(
    tmp_path, network, io_threads, connect, at_once
):
    expected = {
        "BRPOP jobs 0": [],
        "XREAD BLOCK 0 STREAMS events $": [],
        "GET k": [],
        "SET k 1": [b"UNKNOWN"],
        "TENURE.LOCKS": [b"CLUSTERDOWN"],
        "GET k; TENURE.LOCKS": [],  # the client would mistake the second reply for the first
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


def test_single_member_shutdown_disconnects_blocked_worker_without_an_error(one, connect):
    worker = connect(one)
    begin(one, worker, "BRPOP jobs 0")
    one.close(at_once=False)
    assert rest_of(worker) == []
