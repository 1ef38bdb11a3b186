"""Benchmarks lease reads, ReadIndex, `get` and writes on a live cluster with pytest-benchmark.

Run `make microbenchmarks`. One member runs in this process and two in subprocesses. Use this file to profile one
operation or to compare runs; `tenure bench` checks the same operations against their targets.
"""

import contextlib
import os
import subprocess
import sys
import time
from itertools import islice

import pytest

import tenure
from tenure._bench.live import KEY_SPACE, LiveMember
from tenure._bench.processes import Remote, RemoteFailure, close_all
from tenure._bench.skeleton import READ, WRITE
from tenure._bench.skeleton_cluster import BareMember
from tenure._observation.leased_prefixes import client_read_counts
from tenure.coordinator import Coordinator
from tenure.engine._network.ports import reserved_ports
from tenure.errors import NotLeader, TenureError
from tenure.testing import Cluster

PAYLOAD = 64
KEY, VALUE = b"flag", b"v" * PAYLOAD
LIMIT_S = 30
RATIO_ROUNDS = 101
# Without a warm-up, a slow first call makes pytest-benchmark time calls individually, which adds timer overhead.
READS = pytest.mark.benchmark(group="reads", warmup=True, warmup_iterations=200)
LISTINGS = pytest.mark.benchmark(group="listings")
LISTED = {b"listed/%04d" % number: VALUE for number in range(1000)}
SERVED_MEMBER = """
import sys, tenure
with tenure.open(sys.argv[1], redis="127.0.0.1:0") as store:
    print(store.engine.redis_address, flush=True)
    sys.stdin.read()
"""


@contextlib.contextmanager
def three_members(folder, **options):
    """Yield member 1 and the other members' processes. `options` apply to member 1."""
    cluster_id = os.urandom(16)
    with reserved_ports(3) as ports:
        addresses = {id: f"127.0.0.1:{port}" for id, port in enumerate(ports, 1)}
        arguments = {id: (str(folder / str(id)), cluster_id, id, addresses, PAYLOAD) for id in addresses}
        others = [Remote(f"member-{id}", LiveMember, *arguments[id]) for id in (2, 3)]
        try:
            local = LiveMember(*arguments[1], **options)
            try:
                local.coordinator.kv.set(KEY, VALUE, timeout=LIMIT_S)
                yield local, others
            finally:
                local.close()
        finally:
            close_all(others)


@pytest.fixture(scope="module")
def members(tmp_path_factory):
    with three_members(tmp_path_factory.mktemp("members")) as started:
        yield started


def arrange(members, *, leads: bool) -> LiveMember:
    """Transfer leadership until member 1 has the requested role and the leader holds a lease."""
    local, others = members
    deadline = time.monotonic() + LIMIT_S
    while time.monotonic() < deadline:
        if local.leads():
            if leads:
                return local
            with contextlib.suppress(TenureError):  # leadership may have just changed
                local.hand_over(2)
        for other in others:
            if other.call("leads"):
                if not leads:
                    return local
                with contextlib.suppress(RemoteFailure):
                    other.call("hand_over", 1)
        time.sleep(0.02)
    raise TimeoutError(f"member 1 did not become {'the leader' if leads else 'a follower'} within {LIMIT_S} s")


@pytest.fixture
def leader(members):
    return arrange(members, leads=True)


@pytest.fixture
def follower(members):
    return arrange(members, leads=False)


@pytest.fixture
def holder(tmp_path):
    with three_members(tmp_path, reads="everywhere") as started:
        local = arrange(started, leads=False)
        local.await_grant()
        yield local


@pytest.fixture(scope="module")
def bare(tmp_path_factory):
    folder = tmp_path_factory.mktemp("bare")
    for name in ("leader", "1", "2"):
        (folder / name).mkdir()
    local = BareMember(str(folder / "leader"), PAYLOAD)
    remotes = [Remote(f"bare-{name}", BareMember, str(folder / name), PAYLOAD) for name in ("1", "2")]
    try:
        local.dial([remote.call("port") for remote in remotes])
        for remote in remotes:
            remote.call("dial", [local.port()])
            remote.call("start", 1)
        local.start(2)
        yield local
    finally:
        local.close()
        close_all(remotes)


@READS
def test_lease_read(plotted, leader):
    assert plotted("lease read", leader.engine.lease_read) > 0


@READS
def test_get_on_the_leader(plotted, leader):
    assert plotted("get, leader", leader.coordinator.kv.get, KEY) == VALUE


@READS
def test_linearizable_read_by_read_index(plotted, benchmark, report_saving, leader):
    assert plotted("ReadIndex", leader.engine.linearizable_read) > 0
    if benchmark.enabled:
        report_saving(leader.lease_against_read_index(RATIO_ROUNDS, LIMIT_S))


@READS
def test_get_on_a_follower(plotted, follower):
    assert plotted("get, follower", follower.coordinator.kv.get, KEY) == VALUE


@READS
def test_get_on_a_follower_with_a_grant(plotted, holder):
    assert plotted("get, grant", holder.coordinator.kv.get, KEY) == VALUE


@pytest.fixture(scope="module")
def redis_address(tmp_path_factory):
    """The address of a store with one member, in another process."""
    command = [sys.executable, "-c", SERVED_MEMBER, str(tmp_path_factory.mktemp("served"))]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as member:
        yield member.stdout.readline().strip()


@READS
def test_get_over_a_connection(plotted, redis_address):
    with tenure.connect(redis_address, timeout=LIMIT_S) as store:
        store.set(KEY, VALUE)
        assert plotted("get, connect", store.get, KEY) == VALUE


@READS
def test_get_over_a_connection_with_read_mostly(plotted, redis_address):
    with tenure.connect(redis_address, timeout=LIMIT_S, read_mostly=[KEY]) as store:
        store.set(KEY, VALUE)
        deadline = time.monotonic() + LIMIT_S
        while store.get(KEY) and not client_read_counts(store._groups.backends)[0]:
            if time.monotonic() > deadline:
                raise TimeoutError(f"the client got no lease within {LIMIT_S} s")
            time.sleep(0.02)
        assert plotted("get, read_mostly", store.get, KEY) == VALUE


@READS
def test_get_of_lmdb(benchmark, tmp_path):
    with pytest.importorskip("lmdb").open(str(tmp_path)) as database:
        with database.begin(write=True) as transaction:
            transaction.put(KEY, VALUE)

        def get():
            with database.begin() as transaction:
                return transaction.get(KEY)

        assert benchmark(get) == VALUE


@pytest.fixture
def listed_store(leader):
    store = leader.coordinator.kv
    store.set_many(LISTED, timeout=LIMIT_S)
    yield store
    store.delete(*LISTED, timeout=LIMIT_S)


@pytest.fixture
def list_lmdb(tmp_path):
    with pytest.importorskip("lmdb").open(str(tmp_path)) as database:
        with database.begin(write=True) as transaction:
            transaction.cursor().putmulti(LISTED.items())

        def listing(limit, values):
            with database.begin() as transaction:
                cursor = transaction.cursor()
                cursor.set_range(b"listed/")
                return list(islice(cursor.iternext(values=values), limit))

        yield listing


@LISTINGS
def test_tenure_list_50_items(benchmark, listed_store):
    assert benchmark(lambda: list(listed_store.items(b"listed/", limit=50))) == list(LISTED.items())[:50]


@LISTINGS
def test_lmdb_list_50_items(benchmark, list_lmdb):
    assert benchmark(list_lmdb, 50, values=True) == list(LISTED.items())[:50]


@LISTINGS
def test_tenure_list_1000_keys(benchmark, listed_store):
    assert benchmark(lambda: list(listed_store.keys(b"listed/"))) == list(LISTED)


@LISTINGS
def test_lmdb_list_1000_keys(benchmark, list_lmdb):
    assert benchmark(list_lmdb, None, values=False) == list(LISTED)


@READS
def test_get_with_max_age_on_a_follower(benchmark, follower):
    assert benchmark(follower.coordinator.kv.get, KEY, max_age=0.5) == VALUE


@READS
def test_python_state_machine_read(benchmark, tmp_path):
    class Machine:
        count = 0

        def apply(self, batch):
            return [None] * len(batch)

    with Cluster(1, machine=Machine, directory=tmp_path) as cluster:
        assert benchmark(Coordinator(cluster.engines[1]).read, lambda machine: machine.count) == 0


@READS
def test_clock_reading(benchmark):
    assert benchmark(time.monotonic_ns) > 0


@READS
def test_read_index_baseline(benchmark, bare):
    assert len(benchmark(bare.measure, READ, 1)) == 1


@pytest.mark.benchmark(group="writes")
def test_durable_write(plotted, leader):
    keys = [b"key:%012d" % (i * 7919 % KEY_SPACE) for i in range(512)]
    store, turn = leader.coordinator.kv, iter(range(10**9))
    plotted("durable write", lambda: store.set(keys[next(turn) % 512], VALUE))
    assert store.get(keys[0]) == VALUE


@pytest.mark.benchmark(group="writes")
def test_durable_write_baseline(benchmark, bare):
    assert len(benchmark(bare.measure, WRITE, 1)) == 1


@pytest.mark.benchmark(group="64 callers that write for 20 ms")
def test_concurrent_durable_writes(benchmark, leader):
    term = leader.engine.status().term
    outcome = benchmark(leader.saturate, 64, 0.02)
    if not leader.leads() or leader.engine.status().term != term:
        raise NotLeader("the leader changed during the writes")
    assert not outcome["failed"]
