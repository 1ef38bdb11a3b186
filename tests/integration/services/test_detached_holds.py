"""Detached holds and the ends of processes and stores. `store/test_tickets.py` has the calls themselves."""

import asyncio
import signal
import subprocess
import sys

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.product_timeouts import ENDLESS_S, OUTAGE
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.cli.processes import environment

import tenure
from tenure._api.holders import held_from, holders_command
from tenure._process.background import background
from tenure._services.locks.renewals import renewals
from tenure.errors import InvalidArgument, LockNotHeld, OutcomeUnknown, Timeout

CLAIMS = [
    f"store.lock('job', ttl={ENDLESS_S})",
    f"store.semaphore('job', 2, ttl={ENDLESS_S})",
    f"store.ephemeral('job', b'up', ttl={ENDLESS_S})",
]


@pytest.mark.parametrize(
    ("ending", "status"), [("store.close()", 0), ("", 0), ("os.kill(os.getpid(), 9)", -signal.SIGKILL)]
)
def test_holds_survive_their_process_and_a_restart_of_the_store(tmp_path, ending, status):
    lines = ["import os, sys, tenure", "store = tenure.open(sys.argv[1])"]
    lines += [f"with {claim} as held: print(held.detach(), flush=True)" for claim in CLAIMS]
    command = [sys.executable, "-c", "\n".join([*lines, ending]), tmp_path]
    done = subprocess.run(command, capture_output=True, text=True, env=environment(), timeout=HANG_S, check=False)
    assert (done.returncode, done.stderr) == (status, "")
    with tenure.open(tmp_path, config=STABLE) as store:
        assert store["job"] == b"up"
        holds = map(held_from, store._backend.query(holders_command(), None))
        assert sum(held.is_detached for held in holds) == len(CLAIMS) or status != 0, "an orderly exit marks them"
        for claim, ticket in zip(CLAIMS, done.stdout.split(), strict=True):
            eval(claim).renew(ticket)
            eval(claim).release(ticket)
        assert (store.lock("job").owner(), store.semaphore("job", 2).owners(), store.get("job")) == (None, [], None)


def test_release_that_this_process_had_already_begun_misses_the_detached_hold(store):
    lock = store.lock("job", ttl=ENDLESS_S)
    held = lock.acquire()
    ticket = held.detach()
    assert held._pinned not in renewals().acquisitions
    background().run(lambda: renewals()._release(held._pinned))
    lock.renew(ticket)
    lock.release(ticket)


def test_lock_that_ends_with_its_process_cannot_be_detached(tmp_path):
    with tenure.open(tmp_path, shared=True, config=STABLE) as store:
        for claim in (store.lock("job", release_on_death=True), store.semaphore("job", 1, release_on_death=True)):
            with claim as held, pytest.raises(InvalidArgument, match="omit `release_on_death`"):
                held.detach()
        assert (store.lock("job").owner(), store.semaphore("job", 1).owners()) == (None, [])


def test_lost_lock_cannot_be_detached(store):
    lock = store.lock("job", ttl=1)
    held = lock.acquire()
    lock.revoke(held.token, force=True)
    assert held.lost.wait(HANG_S)
    with pytest.raises(LockNotHeld, match="nothing was detached"):
        held.detach()
    held.release()


def test_permit_takes_no_ticket(store):
    with store.semaphore("job", 1) as permit, pytest.raises(InvalidArgument, match="a semaphore or an ephemeral key"):
        store.run(lambda tx: tx.require(permit, "ticket"))


def test_renewal_and_a_starting_watch_in_an_outage():
    async def place_before_the_start(store):
        changes = store.aio.watch("job")
        places = [changes.place]
        changes.close()
        return [*places, changes.place]

    with LocalCluster(2, config=OUTAGE) as cluster:
        store = cluster.stores[1]
        lock = store.lock("job", ttl=ENDLESS_S)
        ticket = lock.acquire().detach()
        cluster.kill(2)
        wait_until(lambda: store.coordinator.try_lease_read() is None, "the lease ends")
        with pytest.raises((Timeout, OutcomeUnknown)):
            lock.renew(ticket, timeout=0.05)
        assert asyncio.run(place_before_the_start(store)) == [None, None]
        cluster.start(2)
        cluster.elect()
        lock.renew(ticket)
