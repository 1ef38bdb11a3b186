"""Calls and closes an engine from many threads at once. Most useful under `make tsan` and without the GIL.

The tests assert only that every call returns or raises an expected error. Data races are left to the sanitizers.
"""

import asyncio
import threading
import time

import pytest
from tests.harness.local_cluster import CLUSTER_ID
from tests.harness.ports import free_addresses
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until

from tenure._host.python.host_core import PROPOSE, READ
from tenure._store.machine import KeyValueMachine
from tenure.engine import NativeEngine
from tenure.errors import (
    Closed,
    InvalidArgument,
    MemberFailed,
    NotLeader,
    OutcomeUnknown,
    Overloaded,
    ProposalRefused,
    Timeout,
)

ROUNDS = 3
ANSWERS = 10  # successful calls of each kind before closing
# Errors that a call may get while leadership moves and its member closes.
EXPECTED = (Closed, MemberFailed, NotLeader, OutcomeUnknown, Overloaded, ProposalRefused, Timeout)


class Crowd:
    """Threads that keep calling until they get `Closed`. Unexpected errors are recorded."""

    def __init__(self):
        self.threads = []
        self.answers = []
        self.unexpected = []
        self.barrier = threading.Barrier(1)

    def add(self, call, *, again=True):
        def body():
            self.barrier.wait(HANG_S)
            while True:
                try:
                    self.answers.append((call, call()))
                except Closed:
                    return
                except EXPECTED:
                    pass
                except Exception as error:  # noqa: BLE001 - checked in `join`, on the test's own thread
                    self.unexpected.append(error)
                    return
                if not again:
                    return

        self.threads.append(threading.Thread(target=body, daemon=True))

    def start(self):
        self.barrier = threading.Barrier(len(self.threads) + 1)
        for thread in self.threads:
            thread.start()
        self.barrier.wait(HANG_S)

    def join(self):
        for thread in self.threads:
            thread.join(HANG_S)
        assert not [thread for thread in self.threads if thread.is_alive()], "a call did not come back"
        assert not self.unexpected

    def wait_for(self, *calls):
        """Wait until each call has succeeded ANSWERS times."""
        wait_until(lambda: all(len(self.answers_of(call)) >= ANSWERS for call in calls))

    def answers_of(self, call):
        return [answer for called, answer in self.answers if called is call]


def started(crowd):
    crowd.start()
    return crowd


async def ask(engine):
    """Make a write and a read concurrently."""
    calls = [engine.aio.propose(b"a=1"), engine.aio.linearizable_read()]
    for outcome in await asyncio.gather(*calls, return_exceptions=True):
        if isinstance(outcome, BaseException):
            raise outcome


@pytest.mark.parametrize("size", [1, 3])
def test_concurrent_calls_are_safe_while_several_threads_close(clusters, size):
    """No call may hang or raise an unexpected error, and no index may be returned twice."""
    for _ in range(ROUNDS):
        cluster = clusters(size)
        engine = cluster.leading_engine()

        def propose(engine=engine):
            return engine.propose(b"key=value").index

        def linearizable_read(engine=engine):
            return engine.linearizable_read()

        def lease_read(engine=engine):
            engine.try_lease_read()
            return engine.lease_read()

        def status(engine=engine):
            return engine.status(), engine.configuration(), engine.state, engine.leader, engine.last_quorum_ack_ns

        def watch(engine=engine):
            deregister = engine.register_leader_loss_callback(lambda: None)
            deregister()
            deregister()

        crowd = Crowd()
        for call in (propose, propose, linearizable_read, lease_read, status, watch):
            crowd.add(call)
        crowd.add(lambda engine=engine: asyncio.run(ask(engine)))
        crowd.start()
        crowd.wait_for(propose, linearizable_read)
        closers = Crowd()
        for graceful in (True, True, False):
            closers.add(lambda graceful=graceful, engine=engine: engine.close(graceful=graceful), again=False)
        started(closers).join()
        crowd.join()
        indexes = crowd.answers_of(propose)
        assert len(set(indexes)) == len(indexes)
        assert engine.try_lease_read() is None
        cluster.stop_all(graceful=False)


def test_concurrent_core_close_calls_shut_down_only_once(clusters):
    """Joining a thread twice would crash. Submissions race with every stage of the shutdown."""
    for _ in range(ROUNDS):
        engine = clusters(1).leading_engine()
        core = engine._core
        outcomes = []

        def submit(core=core, outcomes=outcomes):
            for kind, data in ((PROPOSE, b"key=value"), (READ, None)):
                outcomes.append(core.call(kind, data, 0, time.monotonic_ns() + round(HANG_S * 1e9)))

        def look(core=core, engine=engine):
            engine.status()
            return core.gauges()

        crowd = Crowd()
        for _ in range(4):
            crowd.add(submit)
        crowd.add(look)
        crowd.start()
        crowd.wait_for(submit)
        closers = Crowd()
        for _ in range(4):
            closers.add(lambda core=core: core.close(False, 1_000_000_000), again=False)
            closers.add(core.hurry, again=False)
        started(closers).join()
        engine.close(graceful=False)
        crowd.join()
        assert None not in outcomes, "a call waited for an answer that nobody gave"


def test_two_engines_cannot_share_a_compiled_state_machine(tmp_path):
    """Sharing it would crash the second engine's loop."""
    machine = KeyValueMachine()
    opened, refused = [], []

    def open_one(name):
        try:
            opened.append(
                NativeEngine(
                    machine,
                    directory=tmp_path / name,
                    cluster_id=CLUSTER_ID,
                    member_id=1,
                    members=free_addresses([1]),
                    config=STABLE,
                )
            )
        except InvalidArgument as error:
            refused.append(error)

    threads = [threading.Thread(target=open_one, args=(str(n),)) for n in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(HANG_S)
    try:
        assert len(opened) == 1
        assert [error.details["field"] for error in refused] == ["state_machine"] * 2
        opened[0].wait_for_leader()
        opened[0].linearizable_read()
    finally:
        for engine in opened:
            engine.close(graceful=False)
    open_one("later")
    assert len(refused) == 3
    assert not (tmp_path / "later" / "wal").exists()
