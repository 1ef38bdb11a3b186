"""Contended transactions stay exact while some processes run the last release."""

import contextlib
import os
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.faults.conftest import LONG
from tests.faults.previous import previous_commit, previous_packages
from tests.faults.previous_instances import former_instance
from tests.harness.postgresql_server import Server
from tests.harness.process_cluster import PACKAGES, ProcessCluster
from tests.harness.waiting import HANG_S
from tests.integration.postgresql.sites import Site

import tenure

pytestmark = [
    pytest.mark.skipif(
        not (LONG or "TENURE_FAULTS_PREVIOUS" in os.environ), reason="compiles another commit: make mixed"
    ),
    pytest.mark.timeout(900),
]

CALLS = 40
LONG_KEY = "x" * 1100


def contend(store):
    """Add `3 * CALLS` to a key from three threads. One transaction is so slow that it loses its turn."""
    attempts = []

    def add_one(transaction):
        transaction.increment("hot")

    def add_after_long_read(transaction):
        transaction.get(LONG_KEY)
        add_one(transaction)

    def outlast_turn(transaction):
        transaction.increment("slow")
        attempts.append(transaction)
        if len(attempts) == 1:
            store.increment("slow")
        elif len(attempts) == 2:
            with contextlib.suppress(tenure.errors.Timeout), store.watch("never") as changes:
                changes.next(timeout=0.9)

    calls = [lambda: store.run(add_one), lambda: store.run(add_after_long_read), lambda: store.increment("hot")]
    with ThreadPoolExecutor(len(calls)) as pool:
        list(pool.map(lambda call: [call() for _ in range(CALLS)], calls))
    store.run(outlast_turn)
    assert store.pop("slow") == b"2"
    return len(calls) * CALLS


@pytest.mark.parametrize("leader", [1, 3], ids=["older leader", "newer leader"])
def test_sums_stay_exact_on_members_of_both_releases(tmp_path, leader):
    with ProcessCluster(tmp_path, packages=previous_packages(previous_commit())) as cluster:
        cluster.lead_with(1)
        cluster.stop(3)
        cluster.packages[3] = PACKAGES
        cluster.start(3)
        cluster.catch_up(leader)
        cluster.lead_with(leader)
        total = 0
        for id in (2, 3):
            with tenure.connect(f"127.0.0.1:{cluster.redis_ports[id]}", timeout=HANG_S) as store:
                total += contend(store)
                assert int(store["hot"]) == total


def test_sums_stay_exact_beside_an_older_instance_of_postgresql():
    with contextlib.ExitStack() as stack:
        site = Site(stack.enter_context(Server(fsync="off")), stack)
        old = former_instance(site)
        old.do("store['hot'] = b'0'")
        new = site.open()
        old.order(f"for _ in range({5 * CALLS}): store.run(lambda transaction: transaction.increment('hot'))")
        total = contend(new) + 5 * CALLS
        old.answer()
        assert int(new["hot"]) == total
