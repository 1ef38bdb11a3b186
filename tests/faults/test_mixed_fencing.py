"""Required locks, TTLs in transactions and ephemeral keys, during an upgrade from a release that lacks them."""

import contextlib
import math
import os

import pytest
from tests.faults.conftest import LONG
from tests.faults.previous import previous_commit, previous_packages
from tests.faults.test_mixed_postgresql import former_instance
from tests.harness.postgresql_server import Server
from tests.harness.process_cluster import PACKAGES, ProcessCluster
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.postgresql.sites import Site
from tests.integration.sharing.workers import OPEN, Worker

import tenure
from tenure.errors import Refused

pytestmark = [
    pytest.mark.skipif(
        not (LONG or "TENURE_FAULTS_PREVIOUS" in os.environ), reason="compiles another commit: make mixed"
    ),
    pytest.mark.timeout(900),
]


@pytest.fixture
def former():
    packages = previous_packages(previous_commit())
    if (packages / "tenure/_api/commits.py").exists():
        pytest.skip("the other build has these calls too")
    return packages


def new_commits(lock):
    return [
        lambda tx: (tx.require(lock), tx.set("key", b"new", ex=1000)),
        lambda tx: tx.require(lock),
        lambda tx: tx.set("key", b"new", keep_ttl=True),
        lambda tx: tx.increment("count"),
        lambda tx: tx.persist("key"),
    ]


def expect_commits_refused(store):
    store.set("key", b"older", ex=1000)
    store.set("key", b"old", keep_ttl=True)
    with store.lock("ledger", ttl=600) as lock:
        for commit in new_commits(lock):
            with pytest.raises(Refused, match="upgrade all members"):
                store.run(commit, timeout=HANG_S)
    assert store.run(lambda tx: (tx["key"], tx.ttl("key") <= 1000, tx.get("count"))) == (b"old", True, None)


def expect_commits_applied(store):
    with store.lock("ledger", ttl=600) as lock:
        for commit in new_commits(lock):
            store.run(commit)
    assert (store.pop("count"), store["key"], store.ttl("key")) == (b"1", b"new", math.inf)


def expect_ephemeral_key_refused(store):
    key = store.ephemeral("worker", b"up")
    with pytest.raises(Refused, match=r"upgrade_trial_s.*tenure postgresql upgrade"):
        key.acquire()
    assert (store.get("worker"), key.owner()) == (None, None)


def holds_ephemeral_key(store):
    with contextlib.suppress(Refused), store.ephemeral("worker", b"up", ttl=600):
        return store["worker"] == b"up"


def test_calls_are_refused_until_the_members_can_check_them(tmp_path, former):
    with ProcessCluster(tmp_path, packages=former) as cluster, contextlib.ExitStack() as stack:

        def upgrade(id):
            cluster.stop(id)
            cluster.packages[id] = PACKAGES
            cluster.start(id)

        old, new = (
            stack.enter_context(tenure.connect(f"127.0.0.1:{cluster.redis_ports[id]}", timeout=HANG_S)) for id in (2, 3)
        )
        cluster.lead_with(1)
        old["created"] = b"by the older release"
        upgrade(3)
        for leader, expect_commits in ((1, expect_commits_refused), (3, expect_commits_applied)):
            cluster.catch_up(leader)
            cluster.lead_with(leader)
            for store in (old, new):
                expect_commits(store)
                expect_ephemeral_key_refused(store)
        upgrade(1)
        upgrade(2)
        wait_until(lambda: holds_ephemeral_key(old), "the end of the trial")


@pytest.mark.parametrize("place", ["directory", "postgresql"])
def test_worker_of_an_older_holder_is_refused(tmp_path, former, place):
    with contextlib.ExitStack() as stack:
        url = tmp_path if place == "directory" else Site(stack.enter_context(Server(fsync="off")), stack).url()
        stack.enter_context(Worker(url, ["env", f"PYTHONPATH={former}"])).do(OPEN)
        with tenure.open(url, shared=True, config=STABLE) as store:
            expect_commits_refused(store)
            expect_ephemeral_key_refused(store)


def test_older_instances_leave_the_new_requests_to_newer_ones(former):
    with contextlib.ExitStack() as stack:
        site = Site(stack.enter_context(Server(fsync="off")), stack)
        old = former_instance(site)
        old.do("store['created'] = b'by the older release'")
        new = site.open()
        old.order("while not store.exists('done'): store.increment('busy')")
        for _ in range(20):
            expect_commits_applied(new)
        expect_ephemeral_key_refused(new)
        new["done"] = b""
        old.answer()
        assert old.do("store['key']") == b"new"
        new._backend.allow_all_kinds()
        assert holds_ephemeral_key(new)
