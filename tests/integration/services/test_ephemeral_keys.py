"""Ephemeral keys and required locks, where other clients, processes and restarts come in.

`tests/integration/store/test_calls.py` has the calls themselves, on every kind of store.
"""

import contextlib
import dataclasses
import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from tests.harness.local_cluster import LocalCluster
from tests.harness.postgresql_server import new_store
from tests.harness.restores import end_pause_of_locks
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.sharing.workers import OPEN, Worker
from tests.integration.store.ways import WAYS

import tenure
from tenure._api.codec import locks
from tenure._services.locks.renewals import renewals
from tenure.errors import InvalidArgument, LockLost, LockNotHeld, SpansGroups, StoreFull
from tenure.testing import Sandbox

LONG_S = 600


@pytest.fixture
def client(cluster, addresses):
    host, port = cluster.engines[1].redis_address.split(":")
    with redis.Redis(host, int(port), socket_timeout=HANG_S) as connection:
        yield connection


def renew(key):
    """Have the background thread renew the key now, and wait for the outcome."""
    acquisition = key._own_acquisition()
    before, acquisition.renew_at = acquisition.valid_until, 0.0
    renewals().request_scan()
    wait_until(lambda: acquisition.valid_until > before or key.lost.is_set(), "the renewal")


def contents(client):
    return {key: client.dump(key) for key in client.scan_iter()}


@pytest.mark.parametrize(
    "commands",
    [
        ["DEL worker"],
        ["SET worker up"],
        ["SET worker up EX 5000"],
        ["RENAME worker other"],
        ["SET other up EX 5000", "RENAME other worker"],
        ["EXPIRE worker 5000"],
        ["PERSIST worker"],
        ["FLUSHALL"],
        ["MOVE worker 1"],
        ["DEL worker", "RPUSH worker up"],
    ],
    ids=", ".join,
)
@pytest.mark.parametrize("notices_by", ["renewal", "set", "nothing"])
def test_holder_loses_a_key_that_a_redis_client_takes_away(cluster, client, commands, notices_by):
    client.flushall()
    key = cluster.followers[0].ephemeral("worker", b"up", ttl=LONG_S)
    with contextlib.nullcontext() if notices_by == "nothing" else pytest.raises(LockLost, match="another client"), key:
        for command in commands:
            client.execute_command(*command.split())
        left = contents(client)
        if notices_by == "renewal":
            renew(key)
        elif notices_by == "set":
            with pytest.raises(LockNotHeld):
                key.set(b"late")
        assert key.lost.is_set() == (notices_by != "nothing")
    assert contents(client) == left
    assert client.ttl("other") != -1
    with cluster.leader.ephemeral("worker", b"next", timeout=HANG_S):
        assert client.get("worker") == b"next"


@pytest.mark.parametrize("command", ["APPEND worker !", "SET worker up! KEEPTTL"])
def test_write_that_keeps_the_ttl_leaves_the_key_ephemeral(cluster, client, command):
    with cluster.leader.ephemeral("worker", b"up", ttl=LONG_S) as key:
        client.execute_command(*command.split())
        renew(key)
        assert client.get("worker") == b"up!"
    assert not client.exists("worker")


def test_ordinary_key_with_the_same_ttl_is_not_taken_for_the_ephemeral_one():
    store = Sandbox().store  # its clock stands still, so both writes have the same time
    with store.ephemeral("worker", b"up", ttl=LONG_S):
        store.set("worker", b"another client's", ex=LONG_S)
    assert store["worker"] == b"another client's"


@pytest.mark.parametrize("is_edited", [False, True])
def test_redis_watch_sees_an_edit_but_no_renewal(cluster, client, is_edited):
    with cluster.leader.ephemeral("worker", b"up", ttl=LONG_S) as key, client.pipeline() as pipeline:
        pipeline.watch("worker")
        if is_edited:
            key.set(b"draining")
        expiry_ms = client.pexpiretime("worker")
        wait_until(lambda: renew(key) or client.pexpiretime("worker") > expiry_ms, "a later expiry")
        pipeline.multi()
        pipeline.set("assigned", b"worker")
        with pytest.raises(redis.WatchError) if is_edited else contextlib.nullcontext():
            pipeline.execute()


def test_subscribers_and_watchers_hear_of_everything_but_renewals(cluster, client, connect):
    client.config_set("notify-keyspace-events", "KA")
    with contextlib.ExitStack() as stack:
        stack.callback(client.config_set, "notify-keyspace-events", "")
        events = stack.enter_context(client.pubsub())
        events.subscribe("__keyspace@0__:worker")
        events.get_message(timeout=HANG_S)
        watches = [stack.enter_context(store.watch("worker")) for store in (cluster.followers[0], connect())]
        with connect().ephemeral("worker", b"up", ttl=LONG_S) as key:
            expiry_ms = client.pexpiretime("worker")
            wait_until(lambda: renew(key) or client.pexpiretime("worker") > expiry_ms, "a later expiry")
        assert [events.get_message(timeout=HANG_S)["data"] for _ in range(3)] == [b"set", b"expire", b"del"]
        for watch in watches:
            assert [watch.next(HANG_S).value for _ in range(2)] == [b"up", None]
    cluster.converge()
    assert len({store.state_hash for store in (cluster.leader, *cluster.followers)}) == 1


def test_waiter_publishes_its_own_value_once_the_holder_leaves(store):
    with store.watch("leader") as changes, ThreadPoolExecutor(1) as other_thread:
        with store.ephemeral("leader", b"first", ttl=LONG_S) as first:
            waiting = other_thread.submit(store.ephemeral("leader", b"\x80" * (16 << 10), ttl=LONG_S).acquire)
            wait_until(lambda: len(renewals().acquisitions) > 1, "the waiter")
        second = waiting.result()
        assert [changes.next(HANG_S).value for _ in range(3)] == [b"first", None, b"\x80" * (16 << 10)]
        assert second.token > first.token
        second.release()


@pytest.mark.parametrize("place", ["directory", "postgresql"])
def test_idle_watcher_sees_the_key_of_a_killed_process_expire(tmp_path, place):
    url, is_shared = (tmp_path, True) if place == "directory" else (new_store(), False)
    with (
        tenure.open(url, shared=is_shared, config=STABLE) as store,
        store.watch("workers/") as changes,
        Worker(url) as worker,
    ):
        worker.do(f"store = tenure.open(directory, shared={is_shared})")
        worker.do("key = store.ephemeral('workers/a', b'up', ttl=2).acquire()")
        worker.kill()
        assert [changes.next(HANG_S).value for _ in range(2)] == [b"up", None]


def test_release_on_death_deletes_the_key_at_once(tmp_path):
    with tenure.open(tmp_path, shared=True, config=STABLE) as store, Worker(tmp_path) as worker:
        worker.do(OPEN)
        worker.do(f"key = store.ephemeral('workers/a', b'up', ttl={LONG_S}, release_on_death=True).acquire()")
        assert store["workers/a"] == b"up"
        worker.kill()
        wait_until(lambda: "workers/a" not in store, "the deletion")


def test_paused_holder_cannot_overwrite_its_successor(tmp_path):
    with tenure.open(tmp_path, shared=True, config=STABLE) as store, Worker(tmp_path) as worker:
        worker.do(OPEN)
        worker.do("from tenure._services.locks.acquisitions import Acquisition")
        worker.do("lock = store.lock('ledger', ttl=1).acquire()")
        worker.do("Acquisition.check_held = lambda self: None")  # as if it were paused just after its own check
        os.kill(worker.pid, signal.SIGSTOP)
        try:
            with store.lock("ledger", ttl=LONG_S):
                store["entry"] = b"successor"
        finally:
            os.kill(worker.pid, signal.SIGCONT)
        assert worker.do("store.run(lambda tx: (tx.require(lock), tx.set('entry', b'late')))").startswith("LockNotHeld")
        assert store["entry"] == b"successor"


def test_forked_child_cannot_commit_under_its_parents_lock(tmp_path):
    with tenure.open(tmp_path, shared=True, config=STABLE) as store, Worker(tmp_path) as worker:
        worker.do(OPEN)
        worker.do(f"import os; key = store.ephemeral('worker', b'parent', ttl={LONG_S}).acquire()")
        worker.do(
            "if (child := os.fork()) == 0:\n"
            "    try: key.set(b'child')\n"
            "    except tenure.errors.LockNotHeld: key.release(); os._exit(7)\n"
            "    finally: os._exit(1)"
        )
        assert worker.do("os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])") == 7
        assert store["worker"] == b"parent"


def test_key_stays_bound_after_its_members_restart_from_snapshots(tmp_path):
    with LocalCluster(1, directory=tmp_path, redis=True) as cluster:
        with tenure.connect(cluster.engines[1].redis_address, timeout=HANG_S) as store:
            key = store.ephemeral("worker", b"up", ttl=LONG_S).acquire()
            key.set(b"edited")
            renew(key)
            held = key._own_acquisition()
            renewals().forget(held)  # the restarted member has another address
        cluster.engines[1].take_snapshot()
        cluster.stop_all()
        cluster.start_all()
        cluster.elect(1)
        store, backend = cluster.leader, cluster.leader._groups.sole_backend
        with store.transaction() as tx:
            tx["copy"] = tx["worker"]
            assert locks.decode(backend.send(held.request(locks.RENEW), HANG_S)) == held.token
        backend.send(held.request(locks.RELEASE), HANG_S)
        assert dict(store.items()) == {b"copy": b"edited"}


def run_tenure(*arguments):
    command = [sys.executable, "-m", "tenure", *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=3 * HANG_S)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.long
def test_copies_in_a_backup_and_an_export_expire_by_themselves(tmp_path):
    original, backup, dump = tmp_path / "original", tmp_path / "backup", tmp_path / "dump.rdb"
    with tenure.open(original, shared=True, redis="127.0.0.1:0", config=STABLE) as store:
        with store.ephemeral("worker", b"up", ttl=LONG_S):
            run_tenure("backup", backup, "--url", original)
            run_tenure("export", f"redis://{store.engine.redis_address}", dump)
        run_tenure("import", dump, f"redis://{store.engine.redis_address}")
        assert (store["worker"], store.ttl("worker") <= LONG_S) == (b"up", True)
        assert store.ephemeral("worker", b"").owner() is None
    run_tenure("restore", backup, tmp_path / "restored")
    with tenure.open(tmp_path / "restored", config=STABLE) as store:
        assert (store["worker"], store.ttl("worker") <= LONG_S) == (b"up", True)
        successor = store.ephemeral("worker", b"next")
        assert successor.revoke(successor.owner().token, force=True)
        assert "worker" not in store
        end_pause_of_locks(store)
        with successor:
            assert store["worker"] == b"next"


@pytest.mark.parametrize("policy", ["volatile-ttl", "allkeys-random"])
def test_eviction_spares_ephemeral_keys(tmp_path, policy):
    config = dataclasses.replace(STABLE, max_memory_bytes=4 << 20, eviction_policy=policy)
    with tenure.open(tmp_path, config=config) as store, contextlib.ExitStack() as stack:
        for number in range(20):
            stack.enter_context(store.ephemeral(f"workers/{number}", b"up", ttl=LONG_S))
        for number in range(200):
            store.set(f"cache/{number}", bytes(100_000), ex=10 * LONG_S)
        assert len(list(store.keys("cache/"))) < 100
        assert len(list(store.keys("workers/"))) == 20


@pytest.mark.parametrize("is_remote", [False, True])
def test_full_store_refuses_both_the_key_and_its_lock(tmp_path, is_remote):
    config = dataclasses.replace(STABLE, max_memory_bytes=4 << 20)
    with (
        tenure.open(tmp_path, config=config, redis="127.0.0.1:0") as member,
        tenure.connect(member.engine.redis_address, timeout=HANG_S) as remote,
    ):
        store = remote if is_remote else member
        with pytest.raises(StoreFull):  # noqa: PT012 - one of the writes raises
            for number in range(100):
                store[f"filler/{number}"] = bytes(100_000)
        with pytest.raises(StoreFull):
            store.ephemeral("worker", b"up").acquire()
        assert (store.get("worker"), store.ephemeral("worker", b"").owner()) == (None, None)


def test_sandbox_keeps_the_key_while_its_clock_advances():
    sandbox = Sandbox()
    with sandbox.store.ephemeral("worker", b"up"):
        sandbox.advance(3600)
        assert sandbox.store["worker"] == b"up"


@pytest.mark.parametrize(
    ("arguments", "named"),
    [
        ({"key": 1}, "key"),
        ({"key": "k" * 996}, "key"),
        ({"value": "text"}, "value"),
        ({"value": None}, "value"),
        ({"value": bytes((16 << 10) + 1)}, "value"),
        ({"ttl": 0}, "ttl"),
        ({"timeout": "1"}, "timeout"),
        ({"release_on_death": 1}, "release_on_death"),
    ],
)
def test_bad_argument_of_ephemeral_is_named(cluster, arguments, named):
    with pytest.raises(InvalidArgument, match=f"^{named}"):
        cluster.leader.ephemeral(**{"key": "worker", "value": b""} | arguments)


def test_require_refuses_anything_but_a_held_lock(cluster, addresses):
    store, released = cluster.leader, cluster.leader.lock("released").acquire()
    released.release()
    for wrong in ("ledger", store.semaphore("exports", 2), None):
        with pytest.raises(InvalidArgument, match=r"^lock: expected a lock"):
            store.run(lambda tx, wrong=wrong: tx.require(wrong))
    for lock, cause in ((store.lock("unused"), "never acquired"), (released, "released")):
        with pytest.raises(LockNotHeld, match=cause), store.transaction() as tx:  # noqa: PT012 - the commit raises
            with pytest.raises(LockNotHeld):
                tx.require(lock)
            tx["entry"] = b""
    assert "entry" not in store


def test_lock_of_another_store_object_counts_only_in_the_same_group(cluster, connect, tmp_path):
    with cluster.leader.lock("ledger", ttl=LONG_S) as lock, tenure.open(tmp_path, config=STABLE) as unrelated:
        connect().run(lambda tx: tx.require(lock))
        with pytest.raises(LockNotHeld, match="another store"):
            unrelated.run(lambda tx: tx.require(lock))
        assert not lock.lost.is_set()


def test_lock_or_key_of_another_group_raises_spans_groups(tmp_path):
    with WAYS["groups"].open(tmp_path) as store:
        own, other = "{a}", next(tag for tag in ("{b}", "{c}", "{d}") if store.of(tag) is not store.of("{a}"))
        with store.lock(other, ttl=LONG_S) as lock:
            store.run(lambda tx: (tx.require(lock), tx.delete(own)))
            with pytest.raises(SpansGroups):
                store.of(own).run(lambda tx: tx.require(lock))
        with pytest.raises(SpansGroups):
            store.of(own).ephemeral(other, b"")
        assert own not in store
