"""Less common ways to use state machines, engines and the simulator."""

import asyncio
import contextlib
import hashlib
import re
import threading
from dataclasses import replace

import pytest
from tests.harness.ports import free_port
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until, wait_until_async

from tenure.config import check_listen_address
from tenure.coordinator import Coordinator, KeyValueMachine
from tenure.engine import NativeEngine, State
from tenure.errors import InvalidArgument, MemberFailed, NotLeader, OutcomeUnknown


def address() -> str:
    return f"127.0.0.1:{free_port()}"


@pytest.fixture
def member(tmp_path):
    """A function that opens a member in its own directory, and closes it after the test."""
    with contextlib.ExitStack() as stack:

        def start(machine, *, id=1, members=None, config=None, **more):
            engine = NativeEngine(
                machine,
                directory=tmp_path / str(id),
                cluster_id=bytes(16),
                member_id=id,
                members=members or {id: "127.0.0.1:0"},
                config=config or STABLE,
                **more,
            )
            stack.callback(engine.close, graceful=False)
            return engine

        yield start


def leading(engine):
    engine.wait_for_leader(timeout=HANG_S)
    return engine


# --------------------------------------------------------------------------------------------- state machines in Python


class Journal:
    """A state machine whose snapshots are plain bytes."""

    def __init__(self):
        self.lines = []

    def apply(self, batch):
        self.lines += [command.data for command in batch]
        return [b"%d" % len(self.lines)] * len(batch)

    def snapshot(self) -> bytes:
        return b"\n".join(self.lines)

    def restore(self, data: bytes) -> None:
        self.lines = data.split(b"\n") if data else []


def test_machine_with_bytes_snapshots_survives_restarts(member):
    for turn in range(3):
        journal = Journal()
        with leading(member(journal, config=replace(STABLE, snapshot_every=20))) as engine:
            engine.linearizable_read(timeout=HANG_S)
            assert len(journal.lines) == 50 * turn
            for number in range(50):
                engine.propose(b"%d" % number)
            assert journal.lines == [b"%d" % number for number in range(50)] * (turn + 1)


class Counter:
    """A state machine without snapshots."""

    def __init__(self):
        self.count = 0

    def apply(self, batch):
        self.count += len(batch)
        return [None] * len(batch)


@pytest.mark.parametrize("own", ["snapshot", "restore"])
def test_defining_only_snapshot_or_only_restore_disables_snapshots(member, caplog, own):
    machine = type("Own", (Counter,), {own: lambda self: {"count": self.count}})
    for turn in range(2):
        with leading(member(counter := machine())) as engine:
            engine.propose(b"x")
            assert counter.count == turn + 1, "the log is whole"
    missing = {"snapshot": "restore", "restore": "snapshot"}[own]
    assert f"takes no snapshots: Own has no method {missing}" in caplog.text


class Batches(Counter):
    """Counts the batches that it applies."""

    max_batch = 1000  # the fix from the upgrade guide

    def __init__(self):
        super().__init__()
        self.batches = 0
        self.may_apply = threading.Event()

    def apply(self, batch):
        self.may_apply.wait(HANG_S)
        self.batches += 1
        return super().apply(batch)


class Singles(Batches):
    max_batch = 1


def test_concurrent_commands_are_batched_up_to_max_batch(member):
    async def propose(engine, machine, count):
        """Block the machine until all commands are committed, so that batching is deterministic."""
        last = engine.status().last_index + count
        proposed = asyncio.gather(*(engine.aio.propose(b"x", timeout=HANG_S) for _ in range(count)))
        await wait_until_async(lambda: engine.status().commit_index >= last or proposed.done())
        machine.may_apply.set()
        await proposed

    with leading(member(batches := Batches())) as engine:
        asyncio.run(propose(engine, batches, 600))
    assert batches.count == 600
    assert batches.batches < 10
    with leading(member(singles := Singles(), id=2)) as engine:
        asyncio.run(propose(engine, singles, 60))
    assert singles.batches == singles.count == 60


class Strict(Counter):
    """Raises on the command `bad`."""

    def apply(self, batch):
        if any(command.data == b"bad" for command in batch):
            raise ValueError("bad")
        return super().apply(batch)


class Dumped(Strict):
    def snapshot(self):
        return [b"%d" % self.count]

    def restore(self, pieces):
        self.count = int(b"".join(pieces))


def test_an_exception_in_apply_stops_a_member_without_snapshots(member):
    class Stopping(Dumped):
        restore = None  # the fix from the upgrade guide

    for machine in (Strict(), Stopping()):
        engine = leading(member(machine, id=1 if type(machine) is Strict else 2))
        engine.propose(b"good")
        with pytest.raises(OutcomeUnknown):
            engine.propose(b"bad")
        with pytest.raises(MemberFailed) as caught:
            engine.propose(b"after")
        assert caught.value.cause == engine.status().failure == "state_machine"
        assert engine.state is State.FAILED
    engine = leading(member(dumped := Dumped(), id=3))
    with pytest.raises(Exception, match="no member applies it"):
        engine.propose(b"bad")
    engine.propose(b"after")
    assert (dumped.count, engine.state) == (1, State.LEADER)


def test_without_snapshots_a_failing_batch_stops_the_member_on_every_start(member):
    class Together(Strict):
        max_batch = 10

        def __init__(self):
            super().__init__()
            self.gate = threading.Event()

        def apply(self, batch):
            self.gate.wait(HANG_S)
            return super().apply(batch)

    async def both(engine, machine):
        last = engine.status().last_index + 4
        calls = [asyncio.create_task(engine.aio.propose(data)) for data in (b"first", b"good", b"bad", b"good")]
        await wait_until_async(lambda: engine.status().commit_index >= last, "all four are committed")
        machine.gate.set()
        return await asyncio.gather(*calls, return_exceptions=True)

    engine = leading(member(machine := Together()))
    outcomes = asyncio.run(both(engine, machine))
    assert isinstance(outcomes[2], OutcomeUnknown)
    with pytest.raises(MemberFailed, match="one of several commands in a batch") as caught:
        engine.propose(b"after")
    assert caught.value.cause == "state_machine"
    engine.close()
    again = Together()
    again.gate.set()
    engine = member(again)
    wait_until(lambda: engine.state is State.FAILED, "the member stops again")


# --------------------------------------------------------------------------------------------------------- coordinators


def test_follower_raises_not_leader_when_forwarding_is_disabled(member):
    where = {id: address() for id in (1, 2, 3)}
    engines = [member(KeyValueMachine(), id=id, members=where) for id in where]
    leader = leading(engines[0]).leader
    engines[0].linearizable_read(timeout=HANG_S)
    wait_until(lambda: {engine.leader for engine in engines} == {leader}, "all members know the leader")
    did, told = [], []
    for engine in engines:
        kv = Coordinator(engine, close_engine=False, forward=False).kv  # the fix from the upgrade guide
        for write in (lambda kv=kv: kv.set(b"job", b"1"), lambda kv=kv: asyncio.run(kv.aio.set(b"job", b"2"))):
            try:
                write()
                did.append(engine.member_id)
            except NotLeader as error:
                told.append(error.leader)
    assert (did, told) == ([leader] * 2, [leader] * 4)
    assert Coordinator(engines[leader % 3], close_engine=False).kv.get(b"job") == b"2"


class Audited:
    """A minimal custom engine that records its writes."""

    def __init__(self, engine):
        self.engine, self.seen = engine, []

    def propose(self, data, *, timeout=None):
        self.seen.append(data)
        return self.engine.propose(data, timeout=timeout)

    def linearizable_read(self, *, timeout=None):
        return self.engine.linearizable_read(timeout=timeout)


def test_coordinator_accepts_a_custom_engine_with_an_explicit_machine(member):
    machine = KeyValueMachine()
    engine = Audited(leading(member(machine)))
    kv = Coordinator(engine, machine=machine, close_engine=False).kv
    kv.set(b"a", b"1")
    assert kv.increment(b"a") == 2
    assert kv.get(b"a") == b"2"
    assert len(engine.seen) == 2
    with pytest.raises(InvalidArgument, match="not a KeyValueMachine"):
        Coordinator(engine, close_engine=False).kv  # noqa: B018 - raises
    with pytest.raises(InvalidArgument, match="a different state machine"):
        Coordinator(engine.engine, machine=KeyValueMachine())


def test_direct_get_after_lease_read_returns_value_or_none_around_expiry(member):
    machine = KeyValueMachine()
    coordinator = Coordinator(leading(member(machine)), machine=machine, close_engine=False)

    def look():
        coordinator.lease_read()
        return machine.get(b"session")

    coordinator.kv.set(b"session", b"v", px=3_600_000)
    assert look() == b"v"
    for _ in range(4):
        coordinator.kv.set(b"session", b"v", px=20)
        while (value := look()) is not None:  # spin, to hit the exact moment of expiry
            assert value == b"v"


# -------------------------------------------------------------------------------------------------------------- members


def test_voter_can_be_added_before_it_starts(member):
    where = {1: address(), 2: address()}
    first = leading(member(KeyValueMachine(), members={1: where[1]}))
    # The fix from the upgrade guide.
    (adding := threading.Thread(target=first.add_voter, args=(2, where[2]), kwargs={"timeout": HANG_S})).start()
    second = member(KeyValueMachine(), id=2, members=where, bootstrap=[1])
    wait_until(lambda: first.configuration().voters == (1, 2), "the second member votes")
    assert second.linearizable_read(timeout=HANG_S) > 0
    adding.join()  # the thread would raise if the member closed first


def test_wildcard_member_address_requires_insecure(member):
    everywhere = {1: "0.0.0.0:7101"}
    with pytest.raises(InvalidArgument, match="pass it as `listen`"):
        member(KeyValueMachine(), members=everywhere, listen="127.0.0.1:0")
    engine = leading(
        member(KeyValueMachine(), members=everywhere, listen="127.0.0.1:0", config=replace(STABLE, insecure=True))
    )
    assert engine.configuration().member(1).address == "0.0.0.0:7101"


# ------------------------------------------------------------------------------------------------ names and simulations


def test_check_listen_address_needs_only_a_host_and_insecure():
    check_listen_address("127.0.0.1", insecure=False)
    check_listen_address("10.0.0.1", insecure=True)
    with pytest.raises(InvalidArgument, match="not loopback"):
        check_listen_address("10.0.0.1", insecure=False)


class Digested(Counter):
    """Has an attribute that is not state and cannot be compared."""

    def __init__(self):
        super().__init__()
        self.pattern = re.compile("x")

    def apply(self, batch):
        super().apply(batch)
        return [b"%d" % self.count] * len(batch)

    def state_hash(self):
        return hashlib.sha256(b"%d" % self.count).digest()


def test_simulator_compares_states_by_their_hash():
    from tenure.sim import PROFILES, Simulation, Workload, Write

    def play(machine):
        workload = Workload(machine=machine, requests=lambda luck, number: Write(b"+"))
        return Simulation(1, PROFILES["crashes"], workload=workload).run(operations=300)

    report = play(Digested)
    assert report.ok, report.explain()
    wrong = type("Wrong", (Digested,), {"state_hash": lambda self: b"%016d" % id(self)})
    assert "different states" in play(wrong).explain()
