"""A bank is read on all members while commands fail, snapshots are installed and leaders are killed."""

import asyncio
import collections
import contextlib
import dataclasses
import json
import random
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.timing import SHORT_PROMISES, without_sync
from tests.harness.waiting import HANG_S, wait_until

from tenure.coordinator import Coordinator
from tenure.errors import CommandFailed, TenureError

ACCOUNTS = 50
TOTAL = ACCOUNTS * 100
SNAPSHOT_EVERY = 25
CALL_S = 2.0  # failed calls are simply retried


class Bank:
    """Updates its state in small steps, yielding to other threads in between."""

    def __init__(self):
        self.accounts = [100] * ACCOUNTS
        self.transfers = 0

    def apply(self, batch):
        (command,) = batch
        payer, payee = json.loads(command.data)
        self.accounts[payer] -= 1
        threading.Event().wait(0.0001)
        self.accounts[payee] += 1  # raises for an account that does not exist
        self.transfers += 1
        return [b"%d" % self.transfers]

    def snapshot(self):
        return [json.dumps([self.accounts, self.transfers]).encode()]

    def restore(self, pieces):
        self.accounts = []
        threading.Event().wait(0.001)
        self.accounts, self.transfers = json.loads(b"".join(pieces))


def audit(bank):
    return sum(balance for balance in bank.accounts), bank.transfers


class Load:
    """One writer, plus two readers for each member: one blocking, one asyncio."""

    def __init__(self, cluster):
        self.coordinators = {id: Coordinator(engine) for id, engine in cluster.engines.items()}
        self.is_over = False
        self.known = {}  # the highest transfer count that each thread has seen
        self.sums = collections.Counter()
        self.failed_commands = 0
        self.wrong = []

    def write(self):
        chance = random.Random(1)
        while not self.is_over:
            payee = ACCOUNTS if chance.random() < 0.02 else chance.randrange(ACCOUNTS)
            command = json.dumps([chance.randrange(ACCOUNTS), payee]).encode()
            try:
                result = self.coordinators[chance.randint(1, 3)].dispatch(command, timeout=CALL_S)
                self.known["writer"] = int(result.value or 0)
            except CommandFailed:
                self.failed_commands += 1
            except TenureError:
                threading.Event().wait(0.001)

    async def read(self, id, is_asyncio):
        reader = (id, is_asyncio)
        while not self.is_over:
            with contextlib.suppress(TenureError):
                for _ in range(20):
                    at_least, coordinator = max(dict(self.known).values(), default=0), self.coordinators[id]
                    read = coordinator.aio.read if is_asyncio else coordinator.read
                    result = read(audit, timeout=CALL_S)
                    total, transfers = await result if is_asyncio else result
                    if total != TOTAL or transfers < at_least:
                        self.wrong.append((reader, total, transfers, at_least))
                    self.known[reader] = transfers
                    self.sums[reader] += 1
            await asyncio.sleep(0.002)

    def run_until(self, condition):
        """Wait for `condition` for as long as writes and reads keep making progress."""
        while not condition():
            self._await_progress(self.known.get("writer", 0), self.sums.copy().total())

    def _await_progress(self, transfers, sums):
        wait_until(lambda: self.known.get("writer", 0) > transfers, "writes go on")
        wait_until(lambda: self.sums.copy().total() > sums, "reads go on")


def fail_over(cluster, load, sums):
    """Wait for a failed command and `sums` audits, kill the leader, and restart it once it needs a snapshot."""
    failed_commands, sums = load.failed_commands, load.sums.copy().total() + sums
    load.run_until(lambda: load.failed_commands > failed_commands and load.sums.copy().total() >= sums)
    killed = cluster.leader_id()
    cluster.kill(killed)
    behind = load.coordinators[killed].engine.applied_index + SNAPSHOT_EVERY
    cluster.elect()
    load.run_until(lambda: all(cluster.engines[id].status().first_index > behind for id in cluster.running()))
    load.coordinators[killed] = Coordinator(engine := cluster.start(killed))
    wait_until(lambda: engine.status().counters["snapshots_installed"], "it installs a snapshot")
    before = load.sums[killed, False]
    wait_until(lambda: load.sums[killed, False] > before, "it is read again")


@pytest.mark.parametrize("reads", ["lease", "everywhere"])
@pytest.mark.parametrize(("rounds", "sums"), [(2, 4_000), pytest.param(10, 100_000, marks=pytest.mark.release)])
@pytest.mark.timeout(900)  # the release variant runs 25 times as many audits
def test_reads_never_see_an_inconsistent_or_stale_total(clusters, reads, rounds, sums):
    config = without_sync(dataclasses.replace(SHORT_PROMISES, reads=reads, snapshot_every=SNAPSHOT_EVERY))
    cluster = clusters(3, machine=Bank, config=config)
    load = Load(cluster)
    with ThreadPoolExecutor(7) as pool:
        running = [pool.submit(load.write)]
        running += [pool.submit(asyncio.run, load.read(id, face)) for id in (1, 2, 3) for face in (False, True)]
        try:
            for _ in range(rounds):
                fail_over(cluster, load, sums // rounds)
        finally:
            load.is_over = True
        for one in running:
            one.result(HANG_S)
    print(f"{load.sums.total()} sums, {load.known['writer']} transfers, {load.failed_commands} failed commands")
    assert load.wrong == []
    assert load.sums.total() >= sums
    assert len(load.sums) == 6
