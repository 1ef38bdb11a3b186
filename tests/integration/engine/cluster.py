"""Members of one cluster in this process: real sockets, real directories, real syncs."""

from __future__ import annotations

import os
import threading
import time

from tests.harness.ports import free_addresses

from tenure.config import Config
from tenure.engine import NativeEngine, State
from tenure.errors import AddressUnavailable

CLUSTER_ID = bytes(range(16))
FAST = Config(heartbeat_s=0.05, election_timeout_s=0.4, segment_bytes=4 << 20)
# For tests that write much data. A leader steps down when its writes wait for the log writer longer than an election
# timeout, and an instrumented build writes several times more slowly.
BUSY_ELECTION_S = 2.0 if "TENURE_SANITIZED" in os.environ else FAST.election_timeout_s
# The same for tests that keep the default election timeout.
BUSY_STALL_S = 30.0


class Dictionary:
    """A state machine in Python: `key=value` sets and returns the old value, `!` raises, `#ms` sleeps."""

    def __init__(self):
        self.values = {}
        self.batches = 0
        self.indexes = []
        self.gate = threading.Event()
        self.gate.set()

    def apply(self, batch):
        self.gate.wait(30)
        self.batches += 1
        answers = []
        for command in batch:
            self.indexes.append(command.index)
            if command.data == b"!":
                raise RuntimeError("the machine was told to raise")
            key, _, value = command.data.partition(b"=")
            answers.append(self.values.get(key))
            self.values[key] = value
        return answers


class Cluster:
    """Members by id, and the state machine of each."""

    def __init__(self, folder, size, *, config=FAST, machine=Dictionary):
        self.folder, self.config, self.machine = folder, config, machine
        self.engines = {}
        self.machines = {}
        for attempt in range(5):
            self.members = free_addresses(range(1, size + 1))
            try:
                for id in self.members:
                    self.start(id)
            except AddressUnavailable:
                self.close(graceful=False)
                if attempt == 4:
                    raise
            else:
                return

    def start(self, id):
        machine = self.machine()
        self.engines[id] = NativeEngine(
            machine,
            directory=self.folder / str(id),
            cluster_id=CLUSTER_ID,
            member_id=id,
            members=self.members,
            config=self.config,
        )
        self.machines[id] = machine
        return self.engines[id]

    def leader(self, *, among=None, timeout=15.0):
        """A leader that a quorum has confirmed."""
        deadline = time.monotonic() + timeout
        while time.monotonic() < deadline:
            for engine in [self.engines[id] for id in among or self.engines]:
                if engine.state is State.LEADER and (
                    engine.lease_duration_ns == 0 or engine.try_lease_read() is not None
                ):
                    return engine
            time.sleep(0.005)
        raise AssertionError(f"nobody leads: {[engine.status() for engine in self.engines.values()]}")

    def follower(self):
        leader = self.leader()
        return next(engine for engine in self.engines.values() if engine is not leader)

    def close(self, *, graceful=True):
        threads = [
            threading.Thread(target=engine.close, kwargs={"graceful": graceful}) for engine in self.engines.values()
        ]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join(20)
        self.engines.clear()
